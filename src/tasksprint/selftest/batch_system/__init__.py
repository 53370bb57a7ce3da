"""Runs the autoscaling policy against a simulated batch system, for hours of virtual time.

- `model` is the batch system, and a cluster that is reduced to its tasks and its clients' slots.
- `scenario` runs the autoscaler's rounds, injects the faults, and checks the invariants.
"""

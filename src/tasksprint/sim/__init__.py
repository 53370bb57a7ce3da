"""A deterministic simulator that runs whole clusters in virtual time and injects faults.

It runs the production code unchanged: the coordinator's server, the client's agent and the submitter, with their
connections, journals and child processes. Only what a process gets from the operating system is simulated.

A *run* is the simulation of one seed. It injects faults for a while, then *heals* the cluster (ends the faults) and
requires it to recover. Checkers verify invariants throughout.

- `runtime/` provides the event queue (`World`), an asyncio event loop, the network, disks and processes.
- `scenarios/` builds whole clusters: `cluster` has all faults, `user_job` runs a user's job, and `user_script` a user's
  script.
- `user_scripts/` tests whether faults change the output of a user's script.
- `executors/` connects an Executor's script and its nodes to the cluster, and `lockstep/` runs them as real processes
  in virtual time.
- `participants/` has the simulated coordinators, clients, submitters, callers and operators.
- `workloads/` has the jobs: scripts whose answers are known in advance, or a user's SDK programs.
- `faults/` decides what goes wrong, and when.
- `observers/` derives the ground truth, such as the chosen log entries, independently of the code under test.
- `checkers/` has one invariant per file.
- `campaign` runs seeds, and `counters` counts rare events.
- `selftest/` has the scenarios and the planted bugs with which TaskSprint tests itself.

The same seed gives the same trace on every machine and with every PYTHONHASHSEED, so a failure can be replayed. A run
with an Executor sends pickles, so it also needs the same versions of Python and Dask.
"""

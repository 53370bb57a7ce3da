"""Whole clusters with all faults and checkers. `checked_cluster` is the main scenario, and the base of the others."""

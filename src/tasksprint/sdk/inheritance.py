"""Environment variables with which TaskSprint's processes pass things on to the programs that they start."""

from __future__ import annotations

# Set for the cluster of an Executor, whose nodes inherit from the script what the workers of a process pool do.
ENVIRONMENT = "TASKSPRINT_INHERIT_ENVIRONMENT"  # programs get all environment variables
DESCRIPTORS = "TASKSPRINT_INHERIT_DESCRIPTORS"  # file descriptors that programs get, separated by commas

OWNER = "TASKSPRINT_JOB_OWNER"  # the user whose job a node belongs to
RESTARTED = "TASKSPRINT_RESTARTED"  # the descriptor of a file with the state of a node that has restarted itself

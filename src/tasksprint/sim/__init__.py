"""A deterministic simulator that runs whole clusters in virtual time and injects faults.

It runs the production code unchanged: the coordinator's server, the client's agent and the submitter, with their
connections, journals and child processes. Only what a process gets from the operating system is simulated.

A *run* is the simulation of one seed. It injects faults for a while, and then *heals* the cluster (ends the faults).
This package is what `tasksprint sim script.py` needs. `tasksprint.selftest` builds TaskSprint's own tests on it.

- `runtime/` provides the event queue (`World`), an asyncio event loop, the network, disks and processes.
- `scenarios/` builds a cluster, and runs a user's script on it.
- `user_scripts/` tests whether faults change the output of that script.
- `executors/` connects an Executor's script and its nodes to the cluster, and `lockstep/` runs them as real processes
  in virtual time.
- `participants/` has the simulated coordinators and clients.
- `faults/` decides what goes wrong, and when.
- `observers/` derives the chosen log independently of the code under test, and has the hooks for checkers.

The same seed gives the same trace on every machine and with every PYTHONHASHSEED, so a failure can be replayed. A run
with an Executor sends pickles, so it also needs the same versions of Python and Dask. If its calls write files, the
events repeat but the trace's hash does not, because the files' real times enter its messages.
"""

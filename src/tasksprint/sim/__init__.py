"""A deterministic simulator that runs whole clusters in virtual time and injects faults.

It runs the production code unchanged: the coordinator's server, the client's agent and the submitter, with their
connections, journals and child processes. Only what a process gets from the operating system is simulated.

A *run* is the simulation of one seed. It injects faults for a while, then *heals* the cluster (ends the faults) and
requires it to recover. Checkers verify invariants throughout.

- `runtime/` provides the event queue (`World`), an asyncio event loop, the network, disks and processes.
- `scenarios/` builds whole clusters: `cluster` has all faults, `busy_cluster` has short runs with busy clients,
  `executor_cluster` runs an Executor's script, and `user_job` runs a user's own job.
- `user_scripts/` tests whether faults change the output of a user's script.
- `executors/` connects an Executor's script and its nodes to the cluster, and `lockstep/` runs them as real processes
  in virtual time.
- `paxos_only/` runs Paxos replicas alone, over a datagram network that is worse than any real one.
- `batch_system/` runs the autoscaling policy alone, against a batch system with faults.
- `participants/` has the simulated coordinators, clients, submitters, callers and operators.
- `workloads/` has the jobs: scripts whose answers are known in advance, generated programs for an Executor, or a
  user's SDK programs.
- `faults/` decides what goes wrong, and when.
- `observers/` derives the ground truth, such as the chosen log entries, independently of the code under test.
- `checkers/` has one invariant per file.
- `planted_bugs/` has deliberate bugs, which `plants` lists by name.
- `campaign` runs seeds, `counters` counts rare events, and `minimizer` reduces a failing run to a few faults.

The same seed gives the same trace on every machine and with every PYTHONHASHSEED, so a failure can be replayed. A run
with an Executor sends pickles, so it also needs the same versions of Python and Dask. The checkers find every planted
bug.
"""

"""The simulations with which TaskSprint tests itself. Only the command line imports this package.

- `scenarios/` adds the `faults/`, the `participants/`, the scripted `workloads/` and the `checkers/` to the cluster of
  `tasksprint.sim`. `tasksprint sim JOB` runs a user's job in place of the scripted ones (`scenarios/user_job.py`).
- `executor_programs/` generates scripts that use an Executor.
- `paxos_only/` runs Paxos replicas alone, over a datagram network that is worse than any real one.
- `batch_system/` runs the autoscaling policy alone, against a batch system with faults.
- `seeds` runs seeds, `campaign` chooses a scenario for each, and `minimizer` reduces a failing run to a few faults.
- `planted_bugs/` has deliberate bugs, which `plants` lists by name. The checkers find every one of them.

The simulations assume that messages are not altered, that clocks run at nearly the same rate, and that a disk loses
synced data only while its coordinator is down. A directory is copied at one moment, and at most one coordinator goes
back to a table with other voters. A run ends at a rollback that no peer can prove. Only the Paxos-only runs have an old
copy that leads alone, and they never change its members. The code that only a local cluster uses is not simulated.

A scenario is Paxos alone, a busy cluster with a few small jobs, an uneven cluster whose slots must all stay busy, a
generated script with an Executor, or a whole cluster of up to five coordinators with users and operators.
"""

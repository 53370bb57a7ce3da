"""The simulations with which TaskSprint tests itself. Testing a user's job or script imports nothing from here.

- `campaign` chooses a scenario for each seed, and `minimizer` reduces a failing run to a few faults.
- `busy_cluster` has short runs with busy clients, and `upgrade` has rolling upgrades.
- `executor_cluster` runs one of the generated `executor_programs/`.
- `paxos_only/` runs Paxos replicas alone, over a datagram network that is worse than any real one.
- `batch_system/` runs the autoscaling policy alone, against a batch system with faults.
- `planted_bugs/` has deliberate bugs, which `plants` lists by name. The checkers find every one of them.
"""

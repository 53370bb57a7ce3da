"""The deterministic world: whole clusters in virtual time, with faults, each from one seed.

It runs the shells of production, unchanged: the coordinator's server, the client's agent, the submitter, with their
links, fetchers, journals and the processes of users' programs.  Only what a process gets from its machine is simulated.

- `world` is the heap of events, the clock and the chance; `loop` is an asyncio event loop in its time, `sockets` has
  TCP connections over the links of `network`, `virtual_disk` the disks of coordinators, `processes` the programs.
- `hosts` is a machine with one process of ours; `coordinators`, `clients`, `submitters` and `callers` are the kinds.
  `cluster` puts them together, with the `jobs` of a run.  What goes wrong, and when, say `faults`, `folder_faults`
  (disks that forget), `disk_failures` (disks that fail for a while), `full_disks` (those of clients), `client_faults`,
  `behaviour`, and, for defects of our own, `mishaps` and `curses`.  `visitors` and `operators` are people beside those
  who submit; `shrinking` makes limits so small that runs meet them.
- The programs are scripts, whose answers are known before (`scripts`, `odd_scripts`, run by `scripted`), or a user's
  own (`sdk_programs`, with their `loading` and `surroundings`).  `job_world` has the worlds with such a job,
  undisturbed and under all faults.
- `agreement` is a small world of its own: replicas of the log alone (`seat`, `disk`), over a network of datagrams that
  is worse than any real one.
- `busy_cluster` is the fast world: short runs with busy clients.  `injector` labels and aims the faults of all worlds,
  and `minimizing` reduces a failure to a few of them.  `exemptions` lists where a checker does not apply.
- `truth` computes from the disks what is chosen; `checkers/` has an invariant a file.
- `plants` puts a known bug into the code; `campaign` runs seeds, finds plants and counts how often the rare came up.

Promises: the same seed gives the same trace, on every machine and under every PYTHONHASHSEED; a failing seed
replays; each planted bug is found.
"""

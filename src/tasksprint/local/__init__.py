"""Runs coordinators and clients on this machine as supervised child processes.

- `cluster` runs a whole cluster for one command or one `Executor`, and restarts daemons that die.
- `machine` supervises this machine's daemons of a long-running cluster.
- `log` collects the daemons' logs in one file, and `lines` formats the log lines.

No daemon outlives the process that started it, however that process exits. If a daemon cannot start, the error gives
the reason.

On a temporary local cluster, large arguments bypass the cluster: the caller writes them to files that the nodes read or
map (`executor.pickling.spool`). Nothing outlives the script, so the journal is on a RAM disk if there is one. Nobody
else relies on the cluster's results, so the checksum that a node computes while it writes one serves as the digest
(`pickling.result_files`). The caller links a large result's file, and maps it copy-on-write, as it does with one that
it has fetched (`pickling.file_memory`). A value passes between an actor and a call as the location of its file
(`executor.actors.future_arguments`), which the actor maps too. Once these files have a quarter of the disk, memory
takes their place (`executor.pickling.spare_memory`).

On Linux, the local client's nodes are forks of one process that has imported their modules, and nothing of the user's
(`programs.fork_server`). The client adopts each fork, so it supervises a forked node like any other.

The script's next Executor reuses the daemons, as a new job with new workers, if they are idle and nothing could tell
them from new ones (`executor.runtime.kept_daemons`).

Most of the time in which a local cluster starts goes into the imports of the script, the two daemons and the fork
server. The first Executor therefore starts those processes before it imports its own parts
(`executor.runtime.early_start`), and the client's process forks the coordinator's once it has imported what both need
(`programs.early_daemons`). `tasksprint run` does the same. Records are msgspec `Struct`s instead of dataclasses, which
compile their methods on each import. No module with records uses `from __future__ import annotations`, because msgspec
would compile each string.

The script imports a feature in the function that first needs it, and creates its parts with `basics.once`.
`tests/cluster/executor/test_early_start.py` lists what a plain `map` must not import. Daemons import everything at
their start, because they may outlive an upgrade of the installation.
"""

"""Starting and supervising child processes, such as users' nodes and schedulers.

The *owner* of a child process is the TaskSprint process that started it.

- `child`: one process on pipes, with a clean environment, its own session and process group, and bounded buffers.
- `processes`: the interface for starting programs, implemented by the real system and by the simulator.
- `reaper`: a small shell script that kills all registered process groups when their owner dies, even by ``kill -9``.
- `user_process`: the lifecycle that `node_process` and `scheduler_process` share.
- `check`: conformance checks for node and scheduler programs.

A misbehaving program cannot raise an exception in its owner or make the owner use unbounded memory. A crash, a hang,
invalid output, a huge line, an ignored ``cancel`` or unread input each become one typed outcome, which includes the end
of the program's stderr. Every process group started here ends with its owner. Outcomes are delivered as callbacks on
the event loop's thread, and supervising a program never blocks the loop.

A sandbox hides all of TaskSprint's directories, and shows a program only those of its job and its user (`sandbox`).
Where it does not work, a daemon takes no *guests*, who are the submitters other than the cluster's owner. Their tasks
need an implicit label that such a client lacks (`view.guests`), and such a leader hands over to a coordinator that can
run their schedulers (`coordinator.schedulers.handover`). Each node has a PID namespace of its own, in which a launcher
gives it an id that is unique on the machine and in its job (`own_pid`). Without a sandbox, the ids of a job's
machines have different remainders (`pid_classes`).

A guest's sandbox also replaces the home and the temporary directories (`guest_files`). Its installer runs inside,
because building a package runs the guest's code. So the daemon keeps the passwords of indexes and proxies, and adds
them in a relay on loopback (`guest_installer`, `index_relay`).

The cluster does not know which clients have a job's logs or input copies. So the state lists the latest removals, and
every client gets that list (`view.jobs.removals`). A client deletes what jobs share together with the last of them
(`client.data.shared_items`).

A job stores its variables as `env NAME=VALUE` before its command, and `command_variables` moves them into the
environment when a process starts. `tests/test_shell_code.py` runs ShellCheck on all shell code that TaskSprint
generates, and fails if it finds any that it does not cover. An Executor's variables travel with its calls
(`executor.caller_code.variables`).

A script's fork waits while one of our threads starts a process, because it would inherit that process's pipes
(`forks`).
"""

"""Runs real processes in lock-step with the simulator's virtual time.

An Executor's script blocks, starts threads and has global state, and so does the node that runs its calls. They cannot
share the simulator's process, so each is a real process, called a *puppet*. Only one process runs at a time: the
simulator sends a puppet the time and its events, and waits until all threads of the puppet are blocked. A seed
therefore determines what a puppet does, and computing takes no virtual time.

- `puppet_process` is the simulator's handle on a puppet, and `fork_server` forks puppets from a process that has
  already imported their modules.
- `puppet` is the puppet's side of the exchange, and `messages` has what the two sides send.
- `turns` runs the threads of a puppet one at a time, and `standard_library` makes locks, clocks and asyncio use it.
"""

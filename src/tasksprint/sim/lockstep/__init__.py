"""Runs real processes in lock-step with the simulator's virtual time.

An Executor's script blocks, starts threads and has global state, and so does the node that runs its calls. They cannot
share the simulator's process, so each is a real process, called a *guest*. Only one process runs at a time: the
simulator sends a guest the time and its events, and waits until all threads of the guest are blocked. A seed therefore
determines what a guest does, and computing takes no virtual time.

- `guest_process` is the simulator's handle on a guest, and `fork_server` forks guests from a process that has already
  imported their modules.
- `guest` is the guest's side of the exchange, and `messages` has what the two sides send.
- `turns` runs the threads of a guest one at a time, and `standard_library` makes locks, clocks and asyncio use it.
"""

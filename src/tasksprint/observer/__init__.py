"""Asks the kernel which paths a process, its threads and the programs that it starts use.

A seccomp filter stops the system calls that take a path, and a separate process, the *observer*, reads the path with
ptrace, as `strace --seccomp-bpf` does. That needs Linux on x86-64 or 64-bit ARM, but no privilege and no compiled
module. seccomp's own notifications would be quicker, but a signal makes the system call fail.

- `attach` starts the observer from the process that is to be observed, and `channel` connects the two.
- `tracer` is the observer, and `system_calls` has the filter. `uses` reports the paths, and `places` says which are
  left out. `rings` finds those of io_uring, and `mounts` translates those of a container.
- `interruptions` and `leak_checks` make up for what tracing would change in a program.
- `events` describes what it reports, and `feed` hands that out. `muting`, `machinery` and `bypass` keep uses from it.

Each path is stamped before the system call runs. The observer lives until the last process that it traces has ended. If
it dies, the kernel kills them all, because their system calls would otherwise fail, and files would seem to be absent.

The observer can also make a system call fail, prepare for a rename, and hold a thread until its file has arrived.

What it cannot follow, it reports:

- HINDERED, if a program cannot work: a set-user-ID program gains no privilege, and a debugger cannot attach.
- BLIND, if a program works, but its paths are unknown: it forbids reading its memory, has a polled ring, uses too many
  paths, or is built for another architecture than that of Python or 32-bit x86.

Each signal costs a stop, so a timer of a few microseconds starves the process.
"""

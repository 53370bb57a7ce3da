"""Gives the program in a new PID namespace a process id of our choice.

The first program of each namespace would get the id 2, but programs name their scratch files after their id, and seed
their random numbers with it. The id follows from a *key*, and consecutive keys give different ids until all are used.
It is reserved for all clients and accounts of the machine by binding an abstract socket (see unix(7)), which stays open
until the program ends. Nothing listens there. If the id is taken, that of a distant key is used.

Choosing an id needs a capability (see pid_namespaces(7)), which no process in the sandbox has. There are two ways:

- `outside KEY BWRAP...` becomes bubblewrap, and makes it wait before it starts the program. Meanwhile a child enters
  the namespace, in which its owner has that capability, and sets the next id.
- `inside KEY PROGRAM...` is for systems that forbid this. It uses up the lower ids with threads, and forks. Each takes
  about 0.1 ms, so there are only FEW ids.

This file runs as a standalone script, and imports only small modules, so that it starts quickly.
"""

import _signal  # type: ignore[import-not-found]
import _socket
import _thread
import errno
import fcntl
import os
import sys

FIRST, FEW, TRIES = 100, 1_024, 1_024
STEP = 641  # A prime. It keeps the ids of one node's child processes away from those of the next nodes.
DISTANT = 20_011  # Another prime.
NS_GET_USERNS = 0xB701  # See ioctl_nsfs(2).


def id_of(key: int, count: int) -> int:
    return FIRST + key * STEP % (count - (count % STEP == 0))


def reserve(holder: _socket.socket, key: int, count: int) -> int:
    for number in (id_of(key + turn * DISTANT, count) for turn in range(TRIES)):
        try:
            holder.bind(f"\0tasksprint-pid-{number}")
            return number
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                break
    return id_of(key, count)


def execute(command: list[str]) -> None:
    """Become the program, without what the interpreter has changed in the signals and the environment."""
    for number in (_signal.SIGPIPE, _signal.SIGXFSZ):
        _signal.signal(number, _signal.SIG_DFL)
    with open("/proc/self/environ", "rb") as file:
        environment = dict(each.split(b"=", 1) for each in file.read().split(b"\0") if b"=" in each)
    try:
        os.execvpe(command[0], command, environment)
    except OSError:  # The shell runs a script without `#!`, as `bwrap` does, or else reports the error.
        os.execve("/bin/sh", ["sh", "-c", 'exec "$@"', "tasksprint", *command], environment)


def outside(key: int, command: list[str]) -> None:
    holder, (told, telling), (blocked, blocking) = _socket.socket(_socket.AF_UNIX), os.pipe(), os.pipe()
    if os.fork():
        options = {"--info-fd": telling, "--block-fd": blocked, "--sync-fd": holder.fileno()}
        for each in options.values():
            os.set_inheritable(each, True)
        execute([command[0], *(str(word) for option in options.items() for word in option), *command[1:]])
    os.close(telling)
    with open(told, "rb") as pipe:
        info = pipe.read()  # All of it, or bubblewrap would get SIGPIPE.
    if info:  # It begins with `{"child-pid": 123`. There is none if bubblewrap has failed.
        first = int(info.split(b":")[1].split(b",")[0].strip(b"\n }"))
        try:
            enter(first)
            if not (child := os.fork()):
                set_next_id(holder, key)
                os._exit(0)
            has_failed = os.waitpid(child, 0)[1] != 0
        except OSError as error:
            os.write(2, f"cannot choose a process id in the sandbox: {error}\n".encode())
            if not os.getppid():  # This is the child, whose parent is outside its namespace.
                os._exit(1)
            has_failed = True
        if has_failed:
            os.kill(first, _signal.SIGKILL)  # The program must not start with the id that all others would get.
    os.close(blocking)


def enter(first: int) -> None:
    """Make the children of this process start in the PID namespace of another."""
    namespace = os.open(f"/proc/{first}/ns/pid", os.O_RDONLY)
    owner = fcntl.ioctl(namespace, NS_GET_USERNS)
    if not os.path.samestat(os.fstat(owner), os.stat("/proc/self/ns/user")):
        os.setns(owner, os.CLONE_NEWUSER)
    os.setns(namespace, os.CLONE_NEWPID)


def set_next_id(holder: _socket.socket, key: int) -> None:
    """Since Linux 6.14, each namespace has a limit of its own too."""
    with open("/proc/sys/kernel/pid_max", "rb") as limit, open("/proc/sys/kernel/ns_last_pid", "wb") as last:
        last.write(b"%d" % (reserve(holder, key, int(limit.read()) - FIRST) - 1))


def inside(key: int, command: list[str]) -> None:
    """Exit with the program's code, or with 128 + N after signal N."""
    holder, ended = _socket.socket(_socket.AF_UNIX), _thread.allocate_lock()
    ended.acquire()
    for _ in range(reserve(holder, key, FEW) - os.getpid() - 1):
        _thread.start_new_thread(ended.release, ())
        ended.acquire()
    if not (child := os.fork()):
        execute(command)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    os._exit(128 - code if code < 0 else code)


if __name__ == "__main__":
    {"outside": outside, "inside": inside}[sys.argv[1]](int(sys.argv[2]), sys.argv[3:])
    os._exit(0)

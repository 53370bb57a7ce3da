"""A program does under the observer what it does without, and its paths are seen. Otherwise the observer says so."""

import ctypes
import errno
import os
import shutil
import struct
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest
from tests.observer.observed import forked, observed

from tasksprint.observer import events, system_calls

pytestmark = [pytest.mark.integration, pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")]
library = ctypes.CDLL(None, use_errno=True)


def output_of(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, **options)
    return done.returncode, done.stdout


def alike(function):
    """Return the value of a function, which the observer must not change, and its uses of paths."""
    seen = observed(function)
    assert (seen.value, seen.troubles) == (forked(function), [])
    return seen


SANITIZED = r"""
#include <pthread.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <unistd.h>
static pthread_barrier_t ready;
static void *hold(void *waits) {
    void *volatile kept = malloc(9);  // Only this thread refers to it.
    struct epoll_event event;
    pthread_barrier_wait(&ready);
    for (;;) waits ? epoll_wait(epoll_create(1), &event, 1, 600000) : access("a", F_OK);
    return kept;
}
int main(int count, char **arguments) {
    pthread_t thread;
    pthread_barrier_init(&ready, 0, 5);
    for (long each = 0; each < 4; each++) pthread_create(&thread, 0, hold, (void *)(each % 2));
    pthread_barrier_wait(&ready);
    for (int each = 0; count > 1 && each < 100; each++) *(volatile char *)malloc(7) = 1;
    return 0;
}
"""


@pytest.mark.parametrize("sanitizer", ["address", "leak"])
def test_a_sanitizer_finds_a_leak_only_if_there_is_one(build, sanitizer):
    program = build(SANITIZED, f"-fsanitize={sanitizer}", "-pthread")

    def run(*arguments):
        done = subprocess.run([program, *arguments], capture_output=True, text=True)
        return bool(done.returncode), "detected memory leaks" in done.stderr

    assert alike(lambda: [run(), run("leak")]).value == [(False, False), (True, True)]


UNTRACED = r"""
#include <linux/sched.h>
#include <signal.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>
int main(int count, char **arguments) {
    struct clone_args wanted = {.flags = CLONE_UNTRACED, .exit_signal = SIGCHLD};
    int status;
    if (!(count > 1 ? syscall(SYS_clone3, &wanted, sizeof wanted) : syscall(SYS_clone, CLONE_UNTRACED | SIGCHLD, 0)))
        return access("a", F_OK);
    return wait(&status) < 0 || status;
}
"""


@pytest.mark.parametrize("arguments", [[], ["clone3"]])
def test_a_child_that_refuses_to_be_traced_is_followed(build, arguments):
    Path("a").touch()
    assert alike(partial(output_of, build(UNTRACED), *arguments)).uses["a"] == events.TESTED


def test_a_debugger_is_reported(build):
    program = build("#include <sys/ptrace.h>\nint main(void) { return ptrace(PTRACE_TRACEME, 0, 0, 0); }")
    assert observed(partial(output_of, program)).troubles == [(events.HINDERED, program)]


OF_I386 = r"""
static int call(int number, const void *first, int second) {
    __asm__ volatile("int $0x80" : "+a"(number) : "b"(first), "c"(second), "d"(0600) : "memory");
    return number;
}
void _start(void) { call(1, (void *)(long)(call(5, "a", 0) < 0 || call(5, "log", 02101) < 0 || !call(33, "b", 0)), 0); }
"""


@pytest.mark.parametrize("bits", [32, 64])
def test_the_system_calls_of_32_bit_x86_are_followed(build, bits):
    program = build(OF_I386, f"-m{bits}", "-static", "-nostdlib", "-fno-pic", "-no-pie")
    Path("a").touch()
    if subprocess.run(program, shell=True).returncode:
        pytest.skip("this kernel runs no 32-bit programs")
    uses = alike(partial(output_of, program)).uses
    assert uses == {"program": events.STARTED, "a": events.READ, "log": events.APPENDED, "b": events.TESTED}


def test_a_system_call_of_an_unknown_convention_is_reported(build):
    program = build('#include <unistd.h>\nint main(void) { syscall(0x40000000 | 21, "a", 0); }')
    reason = "its program program is built for another architecture"
    assert observed(partial(output_of, program)).troubles == [(events.BLIND, reason)]


def test_a_program_that_hides_its_memory_is_reported(build):
    source = (
        '#include <sys/prctl.h>\n#include <unistd.h>\nint main(void) { prctl(PR_SET_DUMPABLE, 0); access("a", 0); }'
    )
    program = os.open(build(source), os.O_RDONLY)

    def as_a_user():
        if not os.geteuid():
            os.setuid(1)
            library.prctl(4, 1)  # PR_SET_DUMPABLE

    [(use, reason)] = observed(partial(output_of, f"/proc/self/fd/{program}", pass_fds=[program]), as_a_user).troubles
    os.close(program)
    assert (use, reason.endswith("forbids reading its memory")) == (events.BLIND, True)


@pytest.mark.parametrize(
    ("use", "function"),
    [
        (events.TESTED, lambda: library.statx(-100, b"a", 0x1000, 0x7FF, ctypes.create_string_buffer(256))),
        (events.TESTED, lambda: library.fstatat(os.open(".", 0), b"a", ctypes.create_string_buffer(256), 0x1000)),
        (events.TESTED, lambda: library.statfs(b"a", ctypes.create_string_buffer(256))),
        (events.TESTED, lambda: library.listxattr(b"a", None, 0)),
        (events.ALTERED, lambda: library.chown(b"a", -1, -1)),
        (events.CREATED, lambda: library.mkfifo(b"b/a", 0o600)),
    ],
)
def test_a_rare_way_to_name_a_path_is_seen(tmp_path, monkeypatch, use, function):
    monkeypatch.chdir(tmp_path)
    assert list(alike(function).uses.values()) == [use]


def test_asking_about_an_open_file_is_no_use_of_its_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with open("a", "w") as file:
        assert alike(lambda: os.fstat(file.fileno()).st_ino).uses == {}


def test_the_interpreter_of_a_script_counts_as_started(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("script").write_text(f"#! {shutil.copy('/bin/sh', tmp_path / 'shell')} -e\necho 1")
    os.chmod("script", 0o700)
    assert alike(partial(output_of, "./script")).uses["shell"] == events.STARTED


SYSTEM = [each for top in ("/usr", "/bin", "/lib", "/lib64") for each in ("--ro-bind-try", top, top)]


@pytest.mark.parametrize(
    "command",
    [
        ["unshare", "-rm", "sh", "-c", "mount --bind 'my data' inner && cat inner/a && cd inner && test ! -e b"],
        ["bwrap", "--tmpfs", "/", *SYSTEM, "--bind", "my data", "/d", "sh", "-c", "cat /d/a && cd /d && test ! -e b"],
        ["unshare", "-r", sys.executable, "-c",
         "import os; os.chroot('my data'); os.write(1, os.read(os.open('/a', 0), 9)); os.path.exists('/b')"],
    ],
    ids=["mount", "container", "chroot"],
)  # fmt: skip
def test_the_paths_of_a_container_count_under_their_names_outside(tmp_path, monkeypatch, command):
    monkeypatch.chdir(tmp_path)
    os.mkdir("inner"), os.mkdir("my data"), Path("my data/a").write_text("1")
    if not shutil.which(command[0]) or output_of(*command) != (0, "1"):
        pytest.skip(f"needs {command[0]} and user namespaces")
    uses = alike(partial(output_of, *command)).uses
    assert (uses["my data/a"], uses["my data/b"]) == (events.READ, events.TESTED)


def with_filter(*steps):
    """Give this process a seccomp filter whose steps start with the number of the system call."""
    program = [(0x20, 0, 0, 0), *steps, (6, 0, 0, 0x7FFF0000)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *each) for each in program))
    assert not library.prctl(38, 1, 0, 0, 0)
    assert not library.prctl(22, 2, struct.pack("HP", len(program), ctypes.addressof(code)), 0, 0)


def test_the_observer_works_where_seccomp_has_only_one_flag(tmp_path, monkeypatch):
    """gVisor answers like this."""
    monkeypatch.chdir(tmp_path)
    number = system_calls.MACHINES[os.uname().machine].seccomp
    steps = (0x15, 0, 3, number), (0x20, 0, 0, 24), (0x45, 0, 1, 0xFFFFFFFE), (6, 0, 0, 0x50000 | errno.EINVAL)
    assert observed(partial(os.path.exists, "a"), partial(with_filter, *steps)).uses == {"a": events.TESTED}


def test_a_system_call_that_a_program_keeps_for_its_own_tracer_still_fails():
    def call():
        number = system_calls.MACHINES[os.uname().machine].seccomp
        with_filter((0x15, 0, 1, number), (6, 0, 0, 0x7FF00001))
        return library.syscall(number, 0, 0, 0), ctypes.get_errno()

    assert alike(call).value == (-1, errno.ENOSYS)


# It opens "a", tests "b", creates "c" and renames that to "d", over and over, in a ring with the flags of its argument.
RING = r"""
#include <fcntl.h>
#include <linux/io_uring.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>
#define WORD(offset) (*(volatile unsigned *)(ring + (offset)))
int main(int count, char **arguments) {
    struct io_uring_params layout = {.flags = atoi(arguments[1])};
    struct statx about;
    int descriptor = syscall(SYS_io_uring_setup, 2, &layout), is_registered = count > 2;
    if (descriptor < 0) return 1;
    char *ring = mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_SHARED, descriptor, IORING_OFF_SQ_RING);
    struct io_uring_sqe *requests = mmap(0, 128, PROT_READ | PROT_WRITE, MAP_SHARED, descriptor, IORING_OFF_SQES);
    struct io_uring_rsrc_update update = {.offset = -1U, .data = descriptor};
    if (is_registered && syscall(SYS_io_uring_register, descriptor, 20, &update, 1) != 1) return 1;
    struct io_uring_sqe wanted[] = {
        {.opcode = IORING_OP_OPENAT, .fd = AT_FDCWD, .addr = (long)"a"},
        {.opcode = IORING_OP_STATX, .fd = AT_FDCWD, .addr = (long)"b", .addr2 = (long)&about},
        {.opcode = IORING_OP_OPENAT, .fd = AT_FDCWD, .addr = (long)"c", .open_flags = O_CREAT | O_TRUNC, .len = 0600},
        {.opcode = IORING_OP_RENAMEAT, .fd = AT_FDCWD, .addr = (long)"c", .len = AT_FDCWD, .addr2 = (long)"d"},
    };
    for (int each = 0; each < 4; each++) {
        int index = layout.flags & 1 << 16 ? each % 2 : 1 - each % 2;
        requests[index << !!(layout.flags & 1 << 10)] = wanted[each];
        if (!(layout.flags & 1 << 16)) WORD(layout.sq_off.array + each % 2 * 4) = index;
        WORD(layout.sq_off.tail) = each + 1;
        syscall(SYS_io_uring_enter, is_registered ? update.offset : descriptor, 1, 1, 3 | is_registered << 4, 0, 0);
        printf("%d", ((struct io_uring_cqe *)(ring + layout.cq_off.cqes))[each].res >= 0);
        WORD(layout.cq_off.head) = each + 1;
    }
}
"""


def ring(build, *arguments):
    run = partial(output_of, build(RING), *arguments)
    Path("a").touch()
    if run() != (0, "1011"):
        pytest.skip("this kernel has no such ring")
    return run


@pytest.mark.parametrize("arguments", [["0"], [str(1 << 16)], [str(1 << 10)], ["0", "registered"]])
def test_the_requests_of_io_uring_are_followed(build, arguments):
    uses = alike(ring(build, *arguments)).uses
    assert [uses[each] for each in "abcd"] == [
        events.READ,
        events.TESTED,
        events.REPLACED | events.REMOVED,
        events.MOVED,
    ]


def test_a_ring_that_the_kernel_polls_works_and_is_reported(build):
    seen = observed(ring(build, "2"))
    reason = "its program program uses io_uring in a way that cannot be followed"
    assert (seen.value, seen.troubles) == ((0, "1011"), [(events.BLIND, reason)])


@pytest.mark.skipif(not shutil.which("node"), reason="needs Node.js")
@pytest.mark.parametrize("polls", ["0", "1"])
def test_libuv_is_followed_whether_or_not_it_asks_for_a_polled_ring(tmp_path, monkeypatch, polls):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("UV_USE_IO_URING", polls)
    Path("a").write_text("1")
    seen = alike(partial(output_of, "node", "-e", "fs.promises.readFile('a', 'utf8').then(console.log)"))
    assert (seen.value, seen.uses["a"]) == ((0, "1\n"), events.READ)

"""The observer's table has the kernel's numbers, and it leaves out the right places."""

import re
import sys
from pathlib import Path

import pytest

from tasksprint.observer import interruptions, places, system_calls

HEADERS = {
    "x86_64-linux-gnu/asm/unistd_64.h": system_calls.X86_64,
    "x86_64-linux-gnu/asm/unistd_32.h": system_calls.I386,
    "asm-generic/unistd.h": system_calls.ARM_64,
}


@pytest.mark.parametrize("name", HEADERS)
def test_the_numbers_are_those_of_the_kernels_headers(name):
    if not (header := Path("/usr/include", name)).exists():
        pytest.skip(f"{header} is not installed")
    numbers = {name: int(it) for name, it in re.findall(r"#define __NR(?:3264)?_(\w+)\s+(\d+)", header.read_text())}
    numbers.setdefault("fchmodat2", 452)  # It came with Linux 6.6.
    own = HEADERS[name]
    ours = {name: call[own.column] for name, call in (system_calls.CALLS | interruptions.CALLS).items()}
    assert all(it.seccomp == numbers["seccomp"] for it in system_calls.MACHINES.values() if it.conventions[0] is own)
    if own is system_calls.ARM_64:  # The header also has these for 32-bit machines.
        numbers = {it: each for it, each in numbers.items() if it not in ("stat", "lstat", "utimensat_time64")}
        numbers["newfstatat"] = numbers["fstatat"]
    assert ours == {name: numbers.get(name, system_calls.NONE) for name in ours}


@pytest.mark.parametrize(
    ("path", "kind"),
    [
        ("/usr/share/zoneinfo/UTC", places.LEFT_OUT),
        ("/etc/app/data.csv", places.COUNTED),
        ("/etc/app/done/calls.db", places.LEFT_OUT),
        ("/etc/app/.venv/lib/python3.14/site-packages/toy/table.csv", places.OF_PACKAGES),
        ("/etc/app/__pycache__/model.pyc", places.LEFT_OUT),
        ("/etc/app/lab-journal", places.COUNTED),
        ("/usr/src/data/table.csv", places.COUNTED),
        ("/etcetera/data.csv", places.COUNTED),
        ("/dev/shm/data.npy", places.COUNTED),
        (f"{sys.base_prefix}/lib/libpython.so", places.LEFT_OUT),
    ],
)
def test_the_innermost_directory_decides_whether_a_path_counts(path, kind):
    assert places.Places(["/etc/app"], ["/etc/app/done"]).kind_of(path.encode()) == kind

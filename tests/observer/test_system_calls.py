"""The observer's table has the kernel's numbers, and it leaves out the right places."""

import re
import sys
from pathlib import Path

import pytest

from tasksprint.observer import places, system_calls

HEADERS = {"x86_64": "x86_64-linux-gnu/asm/unistd_64.h", "aarch64": "asm-generic/unistd.h"}


@pytest.mark.parametrize("machine", HEADERS)
def test_the_numbers_are_those_of_the_kernels_headers(machine):
    if not (header := Path("/usr/include", HEADERS[machine])).exists():
        pytest.skip(f"{header} is not installed")
    numbers = {name: int(it) for name, it in re.findall(r"#define __NR(?:3264)?_(\w+)\s+(\d+)", header.read_text())}
    numbers.setdefault("newfstatat", numbers.get("fstatat"))
    numbers.setdefault("fchmodat2", 452)  # It came with Linux 6.6.
    own = system_calls.MACHINES[machine]
    ours = {name: call[own.column] for name, call in system_calls.CALLS.items()}
    ours |= {"seccomp": own.seccomp, "io_uring_setup": system_calls.IO_URING_SETUP}
    if machine == "aarch64":  # The header also has these for 32-bit machines.
        numbers = {name: each for name, each in numbers.items() if name not in ("stat", "lstat")}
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

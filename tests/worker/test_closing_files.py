"""A worker that exits closes its open files, each before the file that it wraps."""

import bz2
import gzip
import lzma
import subprocess
import sys

import pytest

SCRIPT = """
import bz2, gc, gzip, io, lzma, os
from tasksprint.worker.lifecycle import finish

class Layer(io.RawIOBase):
    def __init__(self, inner): self.inner = inner
    def writable(self): return True
    def write(self, data): return self.inner.write(data)

inner = open("out", "wb")
gc.collect()  # This moves the inner file to another generation than its wrapper.
outer = {wrapper}
outer.write("kept" if isinstance(outer, io.TextIOBase) else b"kept")
finish()
os._exit(0)
"""


@pytest.mark.parametrize(
    ("wrapper", "decode"),
    [
        ("io.TextIOWrapper(inner)", bytes),
        ("io.BufferedWriter(Layer(inner))", bytes),
        ("gzip.open(inner, 'wt')", gzip.decompress),
        ("gzip.open(inner, 'wb')", gzip.decompress),
        ("bz2.open(inner, 'wt')", bz2.decompress),
        ("lzma.open(inner, 'wb')", lzma.decompress),
    ],
)
def test_the_data_of_a_wrapper_reaches_its_file(tmp_path, wrapper, decode):
    subprocess.run([sys.executable, "-c", SCRIPT.format(wrapper=wrapper)], cwd=tmp_path, check=True)
    assert decode((tmp_path / "out").read_bytes()) == b"kept"

import os
import shutil
import subprocess

import pytest


@pytest.fixture
def build(tmp_path, monkeypatch):
    """Enter an empty directory, and return a function that compiles C there and returns the program's path."""
    monkeypatch.chdir(tmp_path)

    def compiled(source, *options):
        if os.uname().machine != "x86_64" or not shutil.which("gcc"):
            pytest.skip("needs gcc on x86-64")
        (tmp_path / "program.c").write_text(f"#define _GNU_SOURCE\n{source}")
        subprocess.run(["gcc", *options, "-o", "program", "program.c"], check=True)
        return str(tmp_path / "program")

    return compiled

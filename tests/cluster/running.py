"""Runs a user's script in a new interpreter."""

import os
import subprocess
import sys
import textwrap

TIMEOUT_S = 280


def python(folder, *args, **variables):
    options = {"cwd": folder, "env": os.environ | variables, "timeout": TIMEOUT_S}
    done = subprocess.run([sys.executable, *args], capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, done.stderr
    return done


def script(folder, text, *arguments, **variables):
    (folder / "script.py").write_text(textwrap.dedent(text))
    return python(folder, "script.py", *arguments, **variables)

"""Tests of the two promises in docs/compatibility.md.

**Data that any release has stored opens whole.** `python -m tests.compat.record VERSION` makes a release write the
files in `golden/VERSION/`, once. They are never rewritten.

- `folders.tar.xz` has data directories with ended and unfinished jobs, and a backup. The jobs must resume in another
  directory, without recomputing a stored result.
- `logs.xz` has logs and snapshots from the release's simulator. Every entry must give the same jobs, events and
  attempts.

Pickles depend on the versions of Python and of libraries. For actors, Dask calls and cache keys, a checkout of each
release therefore writes its data during the test. `golden/stored_names.txt` lists the stored names, and only grows.

**A program that follows the previous release's manual keeps working**, unless `breaks.toml` declares the break and
quotes its upgrade step. Only the previous release has these two golden files:

- `surface.txt` has the commands, options, Python names, signatures and variables that its manual shows (`manual.py`).
  None may go, and nothing new may be required.
- `behaviour.txt` has the exit codes, and the JSON fields of `status`, `jobs`, `members` and the daemons. None may go.

`oracle/` runs the examples of that manual on both releases, and compares the results.
"""

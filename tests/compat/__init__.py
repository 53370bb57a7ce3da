"""Tests that the programs and stored data of every release keep working.

`golden/VERSION/` holds the files that each release wrote. `python -m tests.compat.record VERSION` creates that
directory, once per release, and it is never rewritten.

- `folders.tar.xz` has data directories with ended and unfinished jobs, and a backup. The jobs must resume in another
  directory, without recomputing a stored result.
- `logs.xz` has logs and snapshots from the release's simulator. Every entry must give the same jobs, events and
  attempts.
- `surface.txt` has the commands, options, Python names and signatures. None may go, and nothing new may be required.
- `behaviour.txt` has the exit codes, and the JSON fields of `status`, `jobs`, `members` and the daemons. None may go.

`golden/stored_names.txt` lists the stored names, and only grows.
"""

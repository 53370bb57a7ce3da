"""The engine of `tasksprint map`, which runs a shell command once for each argument, like GNU parallel.

- `map_run` is the entry point. `option_values` parses the values of options, and `plan` turns them into jobs.
- `input/` reads the arguments. `parent_process` detects the user's shell and what standard input is connected to.
- `queue` and `runner` run the jobs, on `local_backend` or on `cluster_backend` (with `file_staging`).
- `outcomes` describes how commands ended. `results` retries or counts them, applies `halt`, and feeds `output/`.

In this package a "job" is one command line, as in GNU parallel. A run on a cluster is a single TaskSprint job.

A command line either behaves as it does with GNU parallel or is refused, except as listed in docs/map.md.

These rare differences from GNU parallel are not listed there:

- Under dash or zsh, `echo` prints backslashes, unless the command contains shell syntax.
- A word after `:::` is not split at a newline if it names a file.
- The column names of `--header` are plain text, and not regular expressions.
- `-a FILE` with `:::+` links to the previous source, with a warning, whereas GNU parallel links the wrong sources.
- A command above 63,664 bytes runs if the system allows it. `-X`, `-m` and `--xargs` fill at most that many.
- `$0` may be only the shell's name, `$PARALLEL_TMP` is not set, and the messages differ.
- `--results` into a table and percentages for `--timeout` are refused. `--ssh` takes neither `:` nor `N/host`, nor a
  `-j` that is relative to the cores.

A line of input may have 50,000 columns, and a NUL only with `-0`. A block of `--pipe` may exceed `--block` by 256 MiB.
On a cluster, a command, counted twice, and the names of its files may take 960 KiB.
"""

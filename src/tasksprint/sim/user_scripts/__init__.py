"""Tests whether the output of a user's Executor script depends on faults, for `tasksprint sim script.py`.

- `source` recognizes such a script without running it.
- `folder_copy` gives each run a fresh copy of the script's directory, and finds the files that the run has changed.
- `outputs` compares what two runs have produced.
- `trial` does the runs and reads those files, and `advice` suggests why they differ.
"""

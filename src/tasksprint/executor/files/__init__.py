"""The script's side of the files that calls read and write. `worker.outputs` is the workers' side of the outputs.

`sent_files` packs the inputs, which `entries` lists. `outputs` checks that argument, and finds the directories that
calls may expect. `delivery` writes a call's files, and `missing` explains an exception about a file that only the
script's machine has.
"""

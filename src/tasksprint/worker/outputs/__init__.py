"""The worker's side of `Executor(outputs=...)`: the files that a call writes become part of its result.

The workers of one machine run calls at the same time, so each has a working directory of its own (`workspace`). What
differs there after a call is that call's work. `call_files` packs it (`archive`), and restores the directory, so that a
call's files do not depend on which calls its worker has run before. `executor.files` is the script's side.
"""

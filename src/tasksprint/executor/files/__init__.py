"""The Executor's side of the script's directory. `trees` has the model, and `worker.directory` the other side.

`arguments` checks `files=` and `outputs=`, and `task_files` is what one call gets. `applied` records which changes of a
named Executor have arrived.
"""

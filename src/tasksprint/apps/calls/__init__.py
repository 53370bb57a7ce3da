"""The node program behind `tasksprint.Executor`. A task is one function call, or a *range*: a batch of `map` calls.

- `node` is the program, and `worker` applies the caller's `context` to the worker process.
- `script` recreates the caller's `__main__`, `user_code` its user modules and files, and `requirements` its packages.
- `local_caller` holds what the nodes of a local cluster share with the caller, and `lifecycle` ends a worker cleanly.
- `blobs` stores a pickle as text or as a file, and `file_memory` loads such files. `unpickling` loads pickles.
- `by_value` and `exceptions` pickle what the standard library cannot. `given` resolves references in pickles.
- `inner` runs nested calls, which a call submits to an Executor.
- `ranges` runs several items of a `map` in one task, and `range_journal` records how far that task has got.
- `running` has `report`, `checkpoint` and `restored` for the running call, and `report_values` encodes a report.
- `actors` and `streams` run the `steps` of actors and streams, `actor_state` pickles an actor's object, and
  `fingerprints` compares replayed results.
- `legacy` and `modules` run calls in the format of release 0.2.

Pickles are loaded only here and in the caller's process. Whatever a function does, its node either replies or exits. An
exception reaches the caller with its original type. Pickles refer to the classes and functions of this package by the
names in `tasksprint.stored_names`.
"""

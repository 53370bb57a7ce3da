"""`tasksprint.Pool`: the interface of `multiprocessing.Pool` on top of an Executor.

- `pool` is the class itself.
- `results` has the result of `apply_async` and `map_async`, and `iterators` has the result of `imap`.
- `dispatcher` owns the Executor, and the thread that runs the user's callbacks.
- `errors` converts the Executor's exceptions into those of the standard pool.

Where the standard pool would wait forever, this one raises an exception.
"""

"""`tasksprint.Pool`: the interface of `multiprocessing.Pool` on top of an Executor.

- `pool` is the class itself.
- `results` has the result of `apply_async` and `map_async`, and `iterators` has the result of `imap`.
- `dispatcher` owns the Executor, and the thread that runs the user's callbacks.
- `errors` converts the Executor's exceptions into those of the standard pool.

Where the standard pool would wait forever, this one raises an exception.

All workers start at once if the initializer uses a lock, a queue or a pipe of `multiprocessing`, and there is no
`maxtasksperchild`. It can then serve a queue without any call. The same holds if it has a loop, and a `Manager`'s proxy
is one of its arguments or globals. With the mirror, it sees the changes that the script has made to its modules until
the Pool's first call.
"""

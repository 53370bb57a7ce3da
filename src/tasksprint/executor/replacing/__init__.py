"""`replace_pools` and `tasksprint exec`: each process pool that a program opens becomes an Executor.

- `replacement` has the context manager, and `placement` chooses the arguments of each pool's Executor.
- `standard_pools` and `joblib_default` make the pools' own classes create ours.
- `executor.dask_pools` takes over the shuffles that Dask would run on such a pool.
- `program` runs the program of `tasksprint exec`, in place of the command's process.

No name is rebound, so it does not matter how or when a program has imported a pool. Only the process that has asked for
it is affected: a fork, a child and a worker get the usual pools.
"""

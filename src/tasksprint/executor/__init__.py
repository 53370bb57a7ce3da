"""`tasksprint.Executor`: run Python functions on a cluster through the interface of `concurrent.futures`.

- `executor`, `options`, `futures`, `map_iterator`, `progress`, `mapreduce` and `collection` are the public interface.
  `outcomes` defines the exceptions of failed calls.
- `requests` serializes a call in the thread that submits it, using `pickling`, `cache_key` and `cache_key_0_2`.
- `caller_code/` captures the script, modules and settings that the workers need.
- `runtime/` is the background thread that sends calls to the cluster and resolves their futures.
- `integrations/` contains the joblib backend and the Dask scheduler.
- `pool/` is `tasksprint.Pool`, which offers the interface of `multiprocessing.Pool`.

`submit` pickles the arguments before it returns, so later changes to them have no effect. Every call gets exactly one
outcome, regardless of failures.

Pickles refer to the classes and functions of this package by the names in `tasksprint.stored_names`.
"""

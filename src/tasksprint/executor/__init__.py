"""`tasksprint.Executor`: Python functions as calls on a cluster, with the interface of `concurrent.futures`.

- The interface is in `executor`, `options`, `futures`, `mapping` and `progress`.
- `requests` turns a call into bytes, in the thread that submits it.  `pickling` and `memmaps` write the values, and
  `script` the globals of `__main__`.  `context` describes the rest of the caller, with `own_modules`, `imported_code`,
  `constants`, `bytecode` and `archives` for its modules and files, and `process_settings`.
  `identity` computes the key for the cache.
- `session` is a thread with an event loop that holds the job on one of the `places`.  It uses `orders` to make tasks,
  `outcomes` for failures, and `cancellation`, `callbacks`, `printing`, `waiting` and `local_nodes`.
- `nested` is an Executor inside of a call, and `inner_calls` runs what it leaves to the cluster.

`submit` pickles before it returns, so later changes to the arguments have no effect.  Every call gets exactly one
outcome, whatever fails meanwhile.
"""

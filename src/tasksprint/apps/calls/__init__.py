"""The node program behind `tasksprint.Executor`.  Each of its tasks is one call of a Python function.

- `node` is the program, and `worker` brings its process in line with the caller's `context`.
- `script` is the caller's `__main__`, `user_code` its own modules and files, and `requirements` its packages.
- `local_caller` is what the nodes of a local cluster share with the caller, and `lifecycle` how a worker ends.
- `blobs` stores a pickle as text or as a file, and `file_memory` loads such files.
- `by_value` and `exceptions` pickle what the standard library cannot.  `given` resolves references in pickles.
- `inner` runs the calls that a call makes.
- `legacy` and `modules` run calls in the format of release 0.2.

Pickles are loaded here and in the caller's process, and nowhere else.  Whatever a function does, its node answers or
ends.  An exception arrives as itself.
"""

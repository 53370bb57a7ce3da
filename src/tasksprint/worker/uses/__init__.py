"""Finds out what each call of an Executor with `resume=` has used and written, and reports that with its result.

- `facts` is the report, and `watch` what the script has asked for.
- `recorder` makes the reports of one process. It gets the uses of paths from `tasksprint.observer`, or without that
  from `listed`, and `files` turns them into facts. `lookups` adds the modules and the variables.

A loader with a cache opens its file in one call, and serves all later ones. So a call depends on all that its worker
has read so far, which is the worker's *memory*. Two kinds of file stay out of it: one that the call has also written,
and one that an argument names (`named_files`).
"""

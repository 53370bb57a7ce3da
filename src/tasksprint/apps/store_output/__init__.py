"""Write a job's output files from its nodes to a directory in an object store, such as `s3://bucket/result`.

A store cannot rename a directory, so `_SUCCESS` says whether the directory holds a complete result. Nothing is uploaded
until the job has computed all its parts, and the cluster has chosen one attempt's result for each. The steps are then:

1. `upload` puts each part below `_temporary`, under a name that no pattern for data files matches. An earlier result is
   still intact.
2. `publish` removes the earlier result, `_SUCCESS` first, and copies the parts to their names within the store.
3. `seal` removes the temporary files and writes `_SUCCESS`.

Each step is a task that may be repeated, but never runs twice at a time, nor after the next step has begun. `check`
runs when the job starts, and `abandon` cleans up if a step fails. `publisher` schedules the steps that `steps` defines.
"""

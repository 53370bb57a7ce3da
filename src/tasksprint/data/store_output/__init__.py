"""Write a job's output files from its nodes to a directory in an object store, such as `s3://bucket/result`.

A store cannot rename a directory, so the parts are replaced one by one. At every moment, the store still holds one
whole result. It is in the directory if `_SUCCESS` exists, and otherwise the record in `inputs.unfinished` says where it
is. Nothing is uploaded until the job has computed all its parts, and the cluster has chosen one attempt's result for
each. The steps are:

1. `check` runs when the job starts. It also ends a replacement that an earlier run of the same job has begun, because
   the two runs use the same temporary names.
2. `upload` puts each part below `_temporary`, under a name that no pattern for data files matches. An earlier result is
   still intact. If this step fails, `abandon` removes the uploads.
3. `publish` records that the uploads are the result, removes `_SUCCESS`, copies the uploads to their names, and removes
   the remaining old parts. It then records that the parts are the result. A failure of this step removes nothing.
4. `seal` removes the uploads, writes `_SUCCESS`, and removes the record.

Each step is a task that may be repeated, but never runs twice at a time, nor after the next step has begun. `publisher`
schedules the steps that `steps` defines.

If a job ends during `publish`, the new result is in `_temporary/tasksprint-JOB-0`, `-1` and so on, as the file
`_temporary/tasksprint-unfinished` says. TaskSprint then refuses to read the directory, but reads those files with
`--input-format`. The next successful job removes them.
"""

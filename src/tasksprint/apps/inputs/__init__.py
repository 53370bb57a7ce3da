"""The input layer of all apps: files are listed once, cut into ranges, and read where a task runs.

Promises: a job's plan depends on the listing alone, so every copy of a scheduler makes the same one.  The items of a
file do not depend on where it is cut.  A file that changed after it was listed fails the task that reads it.

At the submitter, `selection` turns paths, patterns and URLs into a `listing`.  In schedulers, `plan` cuts the listing
into ranges.  In nodes, `content` removes compression and encoding, `segments` finds the whole lines or words of a
range, and `items` parses them.
"""

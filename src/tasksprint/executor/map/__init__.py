"""`Executor.map`: its iterator and progress bar, and the tasks that run many of its items at once.

If a subclass or a library replaces `submit`, `map` calls that for each item or chunk, as a process pool does, unless a
subclass's `submit` requires more than the function. That is slow for short items, so a warning recommends `chunksize`.
"""

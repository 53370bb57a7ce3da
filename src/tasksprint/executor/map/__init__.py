"""`Executor.map`: its iterator and progress bar, and the tasks that run many of its items at once."""

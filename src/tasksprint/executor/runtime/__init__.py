"""The core of an Executor's session, on which its features build: the thread, the job and ordinary calls."""

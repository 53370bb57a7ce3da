"""`Executor.read`: a collection, whose steps run as MapReduce jobs, and the tasks of its aggregates and joins."""

from tasksprint.executor.collection.collection import Collection

__all__ = ["Collection"]

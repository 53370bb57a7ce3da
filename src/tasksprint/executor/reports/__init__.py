"""Collects the values that calls pass to `tasksprint.report`."""

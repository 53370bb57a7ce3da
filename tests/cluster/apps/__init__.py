"""Tests of `tasksprint run`, `tasksprint map` and the bundled apps on real clusters."""

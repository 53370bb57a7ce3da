"""Tests of `Executor` and `Pool`, and of what is built on them, on real clusters."""

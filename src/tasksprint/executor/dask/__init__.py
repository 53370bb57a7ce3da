"""Runs Dask graphs as the calls of an Executor."""

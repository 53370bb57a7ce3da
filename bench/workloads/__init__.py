"""Workloads that run on TaskSprint and on its peers. Each checks its result, and returns one or more figures.

The ideas come from Task Bench (Slaughter et al., SC20), Coiled's benchmarks for Dask, and the examples of Ray.
"""

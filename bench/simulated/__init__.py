"""Simulated clients and nodes, which the benchmarks and a few tests use to measure clusters of any size."""

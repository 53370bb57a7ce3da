"""The tables of measured figures in README.md and docs/benchmarks.md: how each is measured, and how it is written."""

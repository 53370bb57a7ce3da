"""Splits the cases of a test into a sample that always runs, and the rest."""

import pytest


def sampled(cases, count):
    """Return parameters for pytest, of which only `count` evenly spaced ones are not marked as slow."""
    cases = list(cases)
    sample = {index * len(cases) // count for index in range(count)}
    return [pytest.param(case, marks=() if index in sample else pytest.mark.slow) for index, case in enumerate(cases)]

"""Some tests read their files with a whole MapReduce job, in a simulated cluster."""

from tests.apps.conftest import read, run, texts

__all__ = ["read", "run", "texts"]

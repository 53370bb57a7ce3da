"""The profiles of Hypothesis. The usual one always tries the same examples, and `thorough` tries new ones."""

import os
import secrets

import pytest
from hypothesis import settings

SEED = "TESTS_SEED"  # It passes the seed to the workers of pytest-xdist.

settings.register_profile("tasksprint", deadline=None, derandomize=True, print_blob=True, max_examples=25)
# Without a database, the seed alone decides the examples.
settings.register_profile(
    "thorough", settings.get_profile("tasksprint"), derandomize=False, database=None, max_examples=100
)
settings.load_profile("tasksprint")


@pytest.hookimpl(tryfirst=True)  # Hypothesis reads the option in the same hook.
def pytest_configure(config):
    if config.getoption("hypothesis_profile") == "thorough" and config.getoption("hypothesis_seed") is None:
        if not hasattr(config, "workerinput"):
            os.environ[SEED] = str(secrets.randbits(32))
        config.option.hypothesis_seed = os.environ[SEED]


def pytest_report_header(config):
    if (seed := config.getoption("hypothesis_seed")) is not None:
        return f"The properties get the examples of --hypothesis-seed={seed}"

"""Validation of call options and Executor arguments."""

import pytest

from tasksprint import Executor
from tasksprint.executor.options import DEFAULTS, updated


def test_options_that_are_not_given_keep_their_values() -> None:
    careful = updated(DEFAULTS, {"memory": "1K", "retries": 3})
    assert updated(careful, {"retries": 5}) == {**DEFAULTS, "memory": 1024, "retries": 5}


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"core": 2}, "no option 'core'; the options are cores, memory"),
        ({"cores": 1.5}, "cores=1.5 must be a whole number"),
        ({"cores": "2"}, "cores='2' must be a whole number"),
        ({"memory": 1.5}, "1.5 is not a valid size"),
        ({"cache": 1}, "a version of the function"),
        ({"labels": "gpu"}, r"labels=\['gpu'\]"),
        ({"labels": [3]}, "a list of names"),
        ({"timeout_s": "5"}, "timeout_s='5'"),
    ],
)
def test_invalid_call_options_are_rejected_immediately(options: dict[str, object], message: str) -> None:
    """Otherwise the cluster would reject the call later, and all other calls with it."""
    with pytest.raises((TypeError, ValueError), match=message):
        updated(DEFAULTS, options)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"seed": None, "name": "scan"}, "seed=None cannot be used with a name"),
        ({"seed": -1}, "seed=-1 must be between 0 and"),
        ({"name": 5}, "name=5 must be a string"),
        ({"requirements": "numpy"}, r"requirements=\['numpy'\]"),
        ({"environment": {"THREADS": 1}}, "names and values must be strings"),
    ],
)
def test_invalid_executor_arguments_are_rejected_immediately(options: dict[str, object], message: str) -> None:
    with pytest.raises((TypeError, ValueError), match=message):
        Executor(**options)  # type: ignore[arg-type]

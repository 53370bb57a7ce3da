"""Named actors and unfinished Dask calls of every release continue today.

Their pickles depend on the versions of Python and Dask. So they are not golden files: the release writes them here.
"""

from __future__ import annotations

import json
import shutil

import pytest
from tests.compat.releases import PREVIOUS, PROGRAMS, RELEASES, Installation, checkout

pytestmark = pytest.mark.warns


def since(first: str, *more: str, in_ci: tuple[str, ...] = ()) -> list:
    """Return a case for each release from `first` on."""
    versions = list(RELEASES)[list(RELEASES).index(first) :]
    return [pytest.param(each, *more, marks=[] if each in in_ci else pytest.mark.slow) for each in versions]


@pytest.fixture
def old(version, tmp_path):
    return Installation(tmp_path, checkout(version, tmp_path / "release"), TASKSPRINT_TEST_RELEASE=version)


@pytest.fixture
def new(tmp_path):
    return Installation(tmp_path, TASKSPRINT_TEST_RELEASE="now")


@pytest.mark.parametrize("version", since("0.3", in_ci=("0.4", PREVIOUS)))
def test_named_actors_keep_their_state(version, old, new, tmp_path):
    shutil.copy(PROGRAMS / "actors.py", tmp_path)
    stored = json.loads(old.python("actors.py", "first").stdout)
    found = json.loads(new.python("actors.py", "second").stdout)
    assert found["small"] == found["large"] == [["first", version], ["second", "now"]]
    assert found["replayed"][0] == stored["replayed"][0] and found["replayed"][1][0] == "second"


GRAPHS = [*since("0.2", "delayed"), *since("0.3", "bag", in_ci=("0.3",)), *since("0.3", "frame")]


@pytest.mark.parametrize(("version", "graph"), GRAPHS)
def test_unfinished_calls_of_a_dask_graph_run(graph, old, new, tmp_path):
    pytest.importorskip("dask.dataframe" if graph == "frame" else "dask.bag")
    shutil.copy(PROGRAMS / "graphs.py", tmp_path)
    old.python("graphs.py", graph)
    assert json.loads(new.python("graphs.py").stdout) == []
    assert set((tmp_path / "passed").read_text().split()) == {"7"}

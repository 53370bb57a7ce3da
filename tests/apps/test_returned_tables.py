"""What the tables of several libraries become when a function returns them."""

import pytest

pyarrow = pytest.importorskip("pyarrow")
returned = pytest.importorskip("tasksprint.apps.mapreduce.returned_tables")


def pairs_of(value):
    return list(returned.as_pairs(returned.results_of(value)))


@pytest.mark.integration
def test_a_named_index_of_pandas_is_the_key_and_another_is_dropped():
    frame = pytest.importorskip("pandas").DataFrame({"n": [5, 7, 9], "id": [1, 2, 3]})
    wanted = [(1, 5), (2, 7), (3, 9)]
    assert pairs_of(frame.groupby("id").sum()) == pairs_of(frame.groupby("id").n.sum()) == wanted
    assert pairs_of(frame.set_index("id")) == wanted
    assert pairs_of(frame.iloc[[2, 0, 1]]) == [(9, 3), (5, 1), (7, 2)]


def test_views_of_strings_become_a_type_that_pyarrow_can_join():
    if int(pyarrow.__version__.partition(".")[0]) < 18:
        pytest.skip("this pyarrow cannot cast views")
    views = pyarrow.array(["a", None], pyarrow.string_view())
    table = pyarrow.table({"key": views, "nested": pyarrow.StructArray.from_arrays([views], ["text"])})
    (found,) = returned.joinable(returned.results_of(table))
    assert found.take([0]).to_pylist() == found.to_pylist() == [{"key": "a", "nested": {"text": "a"}}]


@pytest.mark.parametrize("value", [{"a": 1}, "ab", 3])
def test_other_results_are_refused(value):
    with pytest.raises(TypeError, match="must return a table or an iterable of pairs"):
        pairs_of(value)

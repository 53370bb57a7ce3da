"""The pickler's own table of reducers acts like cloudpickle's."""

import copyreg
import pickle

from tasksprint.pickling import by_value


def test_a_reducer_applies_although_it_is_registered_during_pickling(monkeypatch):
    class Part: ...

    class Whole:
        def __reduce__(self):
            monkeypatch.setitem(copyreg.dispatch_table, Part, lambda _: (int, ("7",)))
            return list, ([Part()],)

    assert pickle.loads(by_value.dumps(Whole())[0]) == [7]

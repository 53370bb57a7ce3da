"""On a Python whose bytecode nobody has checked, the mirror warns once, and `state="spawn"` does not."""

import pytest
from tests.cluster.running import script

pytestmark = pytest.mark.integration

TEXT = """
import sys, warnings, tasksprint
from tasksprint.pickling import bytecode

if __name__ == "__main__":
    bytecode.NEWEST_PYTHON = (3, sys.version_info.minor - {behind})
    with warnings.catch_warnings(record=True) as caught:
        for _ in range(2):
            warnings.simplefilter("always")
            with tasksprint.Executor(1, state={state!r}) as ex:
                assert ex.submit(abs, -1).result() == 1
    print([(each.category.__name__, 'state="spawn"' in str(each.message)) for each in caught])
"""


@pytest.mark.parametrize(
    ("state", "behind", "expected"), [("mirror", 1, [("MirrorWarning", True)]), ("mirror", 0, []), ("spawn", 1, [])]
)
def test_only_the_mirror_warns_of_a_newer_python(tmp_path, state, behind, expected):
    done = script(tmp_path, TEXT.format(state=state, behind=behind))
    assert (done.stdout, done.stderr) == (f"{expected}\n", "")

"""Compare `tasksprint map` with GNU parallel, on fixed and on generated command lines.

A line takes about a second of CPU time, so this is a sample. `python -m tests.peers.gnu_parallel` runs all of them.
"""

import pytest
from tests.peers import gnu_parallel
from tests.sampling import sampled

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(not gnu_parallel.IS_INSTALLED, reason="GNU parallel is not installed"),
]


@pytest.mark.slow
@pytest.mark.parametrize("line", sampled(gnu_parallel.lines()[::6], 3))
def test_a_written_line_behaves_as_with_gnu_parallel(line):
    assert gnu_parallel.ours(line) == gnu_parallel.theirs(line)


@pytest.mark.parametrize("seed", sampled(range(6), 2))
def test_a_generated_line_behaves_as_with_gnu_parallel(seed):
    line = gnu_parallel.generated(seed)
    expected = gnu_parallel.theirs(line)
    assert expected.stdout or expected.files, "the line must do something"
    assert gnu_parallel.ours(line) == expected, line

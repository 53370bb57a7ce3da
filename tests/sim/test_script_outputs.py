"""The comparison of a script's outputs ignores only what depends on the script's own clock."""

import pytest

from tasksprint.sim.user_scripts.outputs import STDOUT, Kind, Outputs, Reference, content_of


def printed(text, exit_code=0, **files):
    return Outputs(exit_code, "", {STDOUT: content_of(text.encode()), **files})


REFERENCE = Reference(printed("a\nb\nsum 5 in 0.1 s\n"), printed("a\nb\nsum 5 in 61.8 s\n"))


@pytest.mark.parametrize(
    ("found", "kinds"),
    [
        (printed("a\nb\nsum 5 in 12.0 s\n"), []),
        (printed("a\nb\nsum 6 in 12.0 s\n"), [Kind.CONTENT]),
        (printed("sum 5 in 3 s\nb\na\n"), [Kind.ORDER]),
        (printed("a\na\nb\nsum 5 in 3 s\n"), [Kind.REPEATED]),
        (printed("a\nb\n"), [Kind.CONTENT]),
        (printed("a\nb\nsum 5 in 3 s\n", extra=b"digest"), [Kind.CONTENT]),
        (printed("a\n", 1), [Kind.EXIT]),
        (printed("a\n", None), [Kind.HANGS]),
    ],
)
def test_a_difference_is_classified(found, kinds):
    assert [difference.kind for difference in REFERENCE.differences(found)] == kinds


def test_a_file_whose_name_or_bytes_depend_on_the_clock_is_ignored_and_others_are_not():
    reference = Reference(printed("", at_1=b"1", zip=b"1", fixed=b"1"), printed("", at_2=b"1", zip=b"2", fixed=b"1"))
    assert reference.ignored == ["at_1", "zip"]
    found = reference.differences(printed("", at_3=b"1", zip=b"3", fixed=b"3"))
    assert [difference.summary for difference in found] == ["fixed is different"]

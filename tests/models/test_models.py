"""Spin finds no violation in the models, and finds one whenever a known bug is switched on."""

import re

import pytest
from tests.models.configurations import LARGE, SMALL
from tests.models.spin import FOLDER, check, is_installed


@pytest.mark.slow
@pytest.mark.skipif(not is_installed(), reason="needs spin and gcc")
@pytest.mark.parametrize("configuration", SMALL, ids=str)
def test_a_model_is_violated_only_with_a_bug(configuration):
    assert check(configuration).is_violated == bool(configuration.bug)


def test_every_switch_of_every_model_is_checked():
    switches = {
        (path.stem, name) for path in FOLDER.glob("*.pml") for name in re.findall(r"#ifn?def (\w+)", path.read_text())
    }
    assert switches == {(each.model, each.bug) for each in SMALL + LARGE if each.bug}

"""The example of a parameter server ends with the same weights when a worker and the server are killed."""

import sys
from importlib.util import find_spec
from pathlib import Path

import pytest
from tests.documents.user import run

pytestmark = [
    pytest.mark.slow,
    pytest.mark.warns,
    pytest.mark.skipif(not find_spec("torch"), reason="needs torch"),
]
SCRIPT = Path(__file__).resolve().parents[2] / "examples" / "parameter_server" / "train.py"


def test_the_weights_are_the_same_bit_for_bit(tmp_path, home):
    calm, killed = (
        run([sys.executable, str(SCRIPT), *words], tmp_path, home).splitlines() for words in ([], ["--kill"])
    )
    assert killed == ["killing a worker that has pushed its gradients", "killing the server", *calm]
    assert float(calm[0].split()[1].rstrip(",")) < 0.3

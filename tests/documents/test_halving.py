"""The example of successive halving survives a killed worker, and agrees with training in a plain process."""

import re
import runpy
import sys
from pathlib import Path

import pytest
from tests.documents.user import run

import tasksprint

pytest.importorskip("sklearn")
pytestmark = pytest.mark.slow
SCRIPT = Path(__file__).resolve().parents[2] / "examples" / "halving" / "halving.py"


@pytest.mark.warns
def test_the_search_stops_bad_trials_and_resumes_a_killed_one(tmp_path, home, monkeypatch):
    output = run([sys.executable, str(SCRIPT), "--kill-worker"], tmp_path, home)
    rows = re.findall(r"trial +\d+: loss (\S+) after +(\d+) epochs(.*)", output)
    example = runpy.run_path(str(SCRIPT))
    assert [note for _, _, note in rows] == [", resumed after epoch 2"] + (example["TRIALS"] - 1) * [""]
    assert min(int(epochs) for _, epochs, _ in rows) < example["EPOCHS"] == max(int(epochs) for _, epochs, _ in rows)

    losses = []
    monkeypatch.setattr(tasksprint, "report", lambda loss, **_: losses.append(loss), raising=False)
    example["train"](next(iter(example["ParameterSampler"](example["SPACE"], example["TRIALS"], random_state=0))))
    loss, epochs, _ = rows[0]
    assert float(loss) == pytest.approx(losses[int(epochs) - 1], abs=1e-3)
    assert float(re.search(r"accuracy (\S+)", output)[1]) > 0.95

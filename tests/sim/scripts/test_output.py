"""What calls print while clients stall and die. In the simulator, all of it goes to the script's standard error."""

import io
import sys
import time

import pytest
from tests.sim.scripts.events import event
from tests.sim.scripts.planned_faults import crash, stall

pytestmark = pytest.mark.integration


def talk(name):
    time.sleep(1)
    event(name)
    print(name)


@pytest.mark.slow
def test_output_survives_a_client_that_stalls_before_the_script_has_read_it(simulate):
    def script(ex):
        sys.stderr = shown = io.StringIO()
        futures = [ex.submit(talk, name) for name in "abc"]
        futures[0].result()
        ex.shutdown()
        sys.stderr = sys.__stderr__
        assert sorted(shown.getvalue().split()) == ["a", "b", "c"], shown.getvalue()

    simulate(script, {"a": stall("a", 0.5), "b": stall("b", 0.2)})


def test_a_recomputed_result_prints_nothing(simulate):
    def script(ex):
        sys.stderr = shown = io.StringIO()
        kept = ex.options(fetch=False).submit(lambda: talk("computed") or bytes(1 << 20))
        kept.exception()
        event("kept")
        assert ex.submit(len, kept).result() == 1 << 20
        ex.shutdown()
        sys.stderr = sys.__stderr__
        assert shown.getvalue().splitlines().count("computed") == 1, shown.getvalue()

    assert simulate(script, {"kept": crash("computed")}).count("computed") == 2

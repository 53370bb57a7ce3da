"""The fixture `simulate`, which runs a script on a simulated cluster, and injects faults at named events."""

import inspect
import textwrap
from pathlib import Path

import pytest
from tests.sim.scripts.planned_faults import PlannedFaults

from tasksprint.sim.runtime.world import World
from tasksprint.sim.scenarios.user_script import Script

PROJECT = Path(__file__).parents[3]
PRELOADED = ("pytest", "tasksprint.sim.scenarios.user_script")
MAIN = """
import tasksprint
with tasksprint.Executor("simulated:1") as executor:
    {name}(executor, **{arguments!r})
"""


@pytest.fixture
def simulate(request, tmp_path, monkeypatch):
    """Return a function that runs `script(executor, **arguments)` in virtual time, and returns the names of its events.

        from tests.sim.scripts.events import event
        from tests.sim.scripts.planned_faults import crash

        @pytest.mark.integration
        def test_a_call_runs_again(simulate):
            def script(ex):
                assert ex.submit(lambda: event("started") or 1).result() == 1

            assert simulate(script, {"started": crash("started")}) == ["started", "started"]

    `faults` maps an event's name to a fault or a list of faults, which happen the first time that the event does. A
    fault names a client, such as "client-1", or `LEADER`, or an event, which stands for the client on which it last
    happened. The script's own machine cannot fail. The test fails if the script does, or if a fault does not happen.

    The script is a process of its own, made of the test's module and the function. So the function sees the module's
    globals, but not the test's variables.
    """
    monkeypatch.setenv("PYTHONPATH", str(PROJECT))

    def run(script, faults, *, clients=3, slots=1, coordinators=1, **arguments):
        main = MAIN.format(name=script.__name__, arguments=arguments)
        (tmp_path / "script.py").write_text(
            request.path.read_text() + textwrap.dedent(inspect.getsource(script)) + main
        )
        world = World(0, about=(request.node.name,))
        cluster = PlannedFaults(world, Script(tmp_path, ["script.py"], PRELOADED, clients, slots), faults, coordinators)
        cluster.run()
        assert cluster.script.exit_code == 0, f"{cluster.stall or cluster.script.stderr.decode()}\n{cluster.events}"
        assert not cluster.plan, f"these events did not happen: {list(cluster.plan)}"
        return [name for name, _ in cluster.events]

    return run

"""Notices when a script seeds `random`, whose state does not show that any more after very many draws.

Every import of the package starts this, so it imports nothing that Python has not loaded anyway.
"""

import sys
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType

TOOLS = (4, 3)  # The ids of `sys.monitoring` that Python has not reserved.
is_seeded: bool | None = None  # It is None until `random.seed` is called.
first_state: tuple[int, ...] | None = None  # The generator's words and position when the watch began.


def start() -> None:
    if "random" in sys.modules:
        _watch(sys.modules["random"])
    elif PathFinder in sys.meta_path:
        sys.meta_path.insert(sys.meta_path.index(PathFinder), _Finder)


class _Finder:
    @staticmethod
    def find_spec(name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name != "random" or (spec := PathFinder.find_spec(name)) is None or spec.loader is None:
            return None
        execute = spec.loader.exec_module

        def execute_and_watch(module: ModuleType) -> None:
            execute(module)
            _watch(module)

        spec.loader.exec_module = execute_and_watch  # type: ignore[method-assign]
        return spec


def _watch(random: ModuleType) -> None:
    """A wrapper would miss `from random import seed`."""
    global first_state
    tool = next((each for each in TOOLS if sys.monitoring.get_tool(each) is None), None)
    if first_state is not None or tool is None or not hasattr(getattr(random, "seed", None), "__func__"):
        return
    generator = random.seed.__self__
    first_state = generator.getstate()[1]

    def on_start(*_: object) -> None:
        global is_seeded
        if (given := sys._getframe(1).f_locals).get("self") is generator:
            is_seeded = given.get("a") is not None

    sys.monitoring.use_tool_id(tool, "tasksprint")
    sys.monitoring.register_callback(tool, sys.monitoring.events.PY_START, on_start)
    sys.monitoring.set_local_events(tool, random.seed.__code__, sys.monitoring.events.PY_START)

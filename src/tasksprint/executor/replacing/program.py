"""Runs the program of `tasksprint exec` as Python itself would, in a new interpreter that has the command's process id.

The standard streams, the signals and the exit status are therefore the program's own. `cli.execute` starts it.
"""

import atexit
import builtins
import io
import json
import os
import pkgutil
import runpy
import sys
from importlib.machinery import SourceFileLoader
from types import ModuleType, TracebackType
from typing import Any

from tasksprint.basics import process_role
from tasksprint.executor.replacing import replacement

REQUEST = "TASKSPRINT_EXEC"  # It has the options, which may be secret and so stay off the command line.


def main() -> None:
    request = json.loads(os.environ.pop(REQUEST))
    if request.get("has_added_seed"):  # The interpreter has read it, and the program's children must not inherit it.
        del os.environ["PYTHONHASHSEED"]
    process_role.is_exec = True
    settings, name = request["settings"], sys.argv[1]
    del sys.argv[0]
    try:
        settings |= _cluster_settings(request["machines"], settings)
    except KeyboardInterrupt:
        sys.exit(130)
    atexit.register(replacement.begin(settings).report, request["name"])
    vars(sys.modules["__main__"])["__name__"] = __name__  # The code that has called this is not the script.
    sys.modules["__main__"] = script = ModuleType("__main__")
    vars(script)["__builtins__"] = builtins
    try:
        _run_module(name) if request["is_module"] else _run_file(name, script)
    except BaseException:
        _hide_own_frames()
        raise


def _cluster_settings(machines: dict[str, Any], settings: dict[str, Any]) -> dict[str, Any]:
    """Start or reach the cluster, so that a mistake in its options shows before the program has done anything."""
    if not (machines or "address" in settings):
        return {}
    from tasksprint.api.cluster import Cluster
    from tasksprint.submitter.errors import ClusterError

    try:
        if not machines:
            Cluster(settings["address"], cluster=settings["cluster"], secret_file=settings["secret_file"]).close()
            return {}
        cluster = Cluster.ssh(**machines) if "hosts" in machines else Cluster.slurm(**machines)
    except (ClusterError, ValueError) as error:
        sys.exit(f"tasksprint: {error}")
    atexit.register(cluster.close)
    return {"address": cluster}


def _run_module(name: str) -> None:
    sys.argv[0] = "-m"
    sys.path[:0] = [] if sys.flags.safe_path else [os.getcwd()]
    vars(runpy)["_run_module_as_main"](name)


def _run_file(name: str, script: ModuleType) -> None:
    path = os.path.join(os.getcwd(), name)
    if pkgutil.get_importer(path) is not None:  # It is a directory or a ZIP file.
        sys.path.insert(0, path)
        vars(runpy)["_run_module_as_main"]("__main__", False)
        return
    sys.path[:0] = [] if sys.flags.safe_path else [os.path.dirname(os.path.realpath(path))]
    vars(script).update(__file__=path, __loader__=SourceFileLoader("__main__", path))
    with io.open_code(path) as file:
        source = file.read()
    exec(compile(source, path, "exec", dont_inherit=True), vars(script))


def _hide_own_frames() -> None:
    """Make the traceback of the exception that is ending the program begin in the program."""
    hook = sys.excepthook

    def show(kind: type[BaseException], error: BaseException, trace: TracebackType | None) -> None:
        while trace is not None and trace.tb_frame.f_globals.get("__name__") == __name__:
            trace = trace.tb_next
        hook(kind, error.with_traceback(trace), trace)

    sys.excepthook = show

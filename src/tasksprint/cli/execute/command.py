"""`tasksprint exec`: run a Python program, and its process pools on a cluster."""

import json
import os
import sys
from typing import Any

import click
from click.core import ParameterSource

from tasksprint.cli.commands import Failure
from tasksprint.cli.execute.programs import program_of
from tasksprint.cli.shared_options import addresses_option, cluster_option, secret_option, variable

SLOTS_MAX = 1_024
# Any version of Python must be able to run this. The working directory leaves the path, since it could hide a module.
START = """import sys
del sys.path[: not getattr(sys.flags, "safe_path", False)]
try:
    from tasksprint.executor.replacing.program import main
except (ImportError, SyntaxError):
    sys.exit("tasksprint: %s runs on %s: install this release of TaskSprint there" % (sys.argv[1], sys.executable))
main()"""


@click.command("exec", context_settings={"allow_interspersed_args": False})
@click.argument("words", nargs=-1, required=True, type=click.UNPROCESSED, metavar="PROGRAM [ARGUMENTS...]")
@click.option("-m", "is_module", is_flag=True, help="PROGRAM is a module, as with `python -m`.")
@click.option("--resume", metavar="DIR", help="Record the results of calls here, and skip those of earlier runs.")
@click.option(
    "--env", "variables", multiple=True, metavar="NAME[=VALUE]", help="Set an environment variable for the calls."
)
@click.option("-S", "--ssh", "hosts", multiple=True, metavar="HOST,...", help="Run the calls on these machines.")
@click.option("--slurm", type=click.IntRange(1), metavar="N", help="Run the calls on up to N machines of Slurm.")
@click.option(
    "-j",
    "--jobs",
    type=click.IntRange(1, SLOTS_MAX),
    metavar="N",
    help="With --ssh or --slurm, the number of calls on each machine.  [default: one for each core]",
)
@addresses_option(
    "Run the calls on this cluster, or with `login` on the one chosen by `tasksprint login`.  [default: on this "
    "machine]",
    default="",
)
@click.option("--local", is_flag=True, help="Run the calls on this machine, whatever cluster is configured.")
@cluster_option
@secret_option
def exec_command(words: tuple[str, ...], is_module: bool, **options: Any) -> None:
    """Run a Python script, module or command unchanged, with its process pools on a cluster.

    \b
    tasksprint exec --ssh a,b,c ocrmypdf scan.pdf out.pdf
    tasksprint exec --resume finished scan.py --cases 500
    tasksprint exec --slurm 50 -m mypackage.search

    This covers ProcessPoolExecutor, multiprocessing's Pool and joblib. The exit code is the program's.
    """
    machines, program = _machines(options), program_of(words, is_module=is_module)
    settings: dict[str, Any] = {}
    if options["coordinators"] and not (machines or options["local"]):
        secret_file = os.path.abspath(options["secret_file"])
        settings = {"address": options["coordinators"], "cluster": options["cluster"], "secret_file": secret_file}
    if options["resume"]:
        settings["resume"] = os.path.abspath(options["resume"])
    if options["variables"]:
        settings["environment"] = dict(variable(each).split("=", 1) for each in options["variables"])
    name = os.path.basename(program.arguments[0])
    request = {"name": name, "is_module": program.is_module, "machines": machines, "settings": settings}
    if os.environ.get("PYTHONHASHSEED") == "random":  # Each worker would draw its own.
        os.environ["PYTHONHASHSEED"] = str(1 + int.from_bytes(os.urandom(4)) % (2**32 - 1))
    elif "PYTHONHASHSEED" not in os.environ:
        # A pool that forks shares the script's hashes, so the script gets the seed of the workers. A new seed in each
        # run would not do, because the results that `--resume` has recorded may contain hashes.
        os.environ["PYTHONHASHSEED"] = settings.get("environment", {}).get("PYTHONHASHSEED", "0")
        request["has_added_seed"] = True
    os.environ["TASKSPRINT_EXEC"] = json.dumps(request)
    sys.stderr.flush()
    try:
        os.execvp(program.python[0], [*program.python, "-c", START, *program.arguments])
    except OSError as error:
        raise Failure(f"cannot start {program.python[0]}, the Python of {name}: {error.strerror}", 2) from None


def _machines(options: dict[str, Any]) -> dict[str, Any]:
    """Return the arguments of `Cluster.ssh` or `Cluster.slurm`, or none."""
    is_addressed = click.get_current_context().get_parameter_source("coordinators") is ParameterSource.COMMANDLINE
    if sum(map(bool, [options["hosts"], options["slurm"], options["local"], is_addressed])) > 1:
        raise click.UsageError("choose one of --ssh, --slurm, --coordinators and --local")
    slots = {"slots": options["jobs"]} if options["jobs"] else {}
    if options["hosts"]:
        from tasksprint.cli.map.ssh_machines import hosts_of

        return {"hosts": hosts_of(options["hosts"]), "ssh": os.environ.get("PARALLEL_SSH") or None, **slots}
    if options["slurm"]:
        return {"max": options["slurm"], **slots}
    if slots:
        raise click.UsageError("-j is the number of calls on each machine of --ssh or --slurm")
    return {}

"""Builds the `sbatch` options and the batch script for a cluster's machines, and names their directories and logs."""

import json
import math
import re
import shlex
import sys
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from tasksprint.api.slurm_options import SlurmOptions
from tasksprint.basics.home import home
from tasksprint.deploy.deployment import COORDINATORS
from tasksprint.deploy.errors import DeployError
from tasksprint.deploy.slurm import shell_lines
from tasksprint.limits import MIB
from tasksprint.programs.detached import import_root
from tasksprint.sdk.sizes import in_bytes

GRACE_S = 60  # How long before Slurm's time limit a client starts to hand its results to other clients.
# Slurm is asked for a warning signal before a job's time limit only if that limit is at least this long. Slurm may send
# the signal a minute early, which would stop a shorter job soon after its start.
WARNED_MIN_S = 300
# The `sbatch` options with which a user chooses how many CPUs a machine gets.
CPU_OPTIONS = (
    "-c", "--cpus-per-task", "--cpus-per-gpu", "--mincpus", "-n", "--ntasks", "--ntasks-per-node", "--exclusive", "-s",
    "--oversubscribe",
)  # fmt: skip
# The variables that the batch script unsets. They describe the login session or another cluster, and would mislead the
# daemons.
UNSET = "SSH_CONNECTION TASKSPRINT_COORDINATORS TASKSPRINT_CLUSTER TASKSPRINT_SECRET_FILE"
# These describe our own array of machines. A call must see the index of its script's array instead.
OF_ARRAY = " ".join(
    f"SLURM_ARRAY_{each}" for each in ("JOB_ID", "TASK_ID", "TASK_COUNT", "TASK_MIN", "TASK_MAX", "TASK_STEP")
)
LOG_END_BYTES = 4096
SETUP_OUTPUT_CHARS = 600
JOINED = "joined"  # The name of the file that shows in a machine's directory that its latest job's client has joined.


class BatchOptions(Struct, frozen=True):
    """The user's settings for each machine. The field names are the keys of the stored JSON."""

    program: str = "tasksprint"  # The command that runs TaskSprint on the machines.
    time_limit: str | None = None  # The value of `sbatch --time`. None uses the partition's default.
    sbatch: tuple[str, ...] = ()  # Further options, as `split_options` returns them.
    slots: int = 0  # The number of slots, or 0 if not given.
    memory: int = 0  # The memory in bytes, or 0 if not given.
    gpus: int | None = None
    labels: str | None = None
    setup: tuple[str, ...] = ()  # Shell commands that run first.
    interface: str | None = None
    ports: str | None = None
    kind: str = ""
    pass_env: str | None = None
    scratch: str | None = None
    client_timeout: float | None = None

    @property
    def hosts(self) -> int:
        """The least number of hosts that one job gets."""
        found = re.match(r"\d+", self.value_of("-N", "--nodes") or "")
        return max(1, int(found[0])) if found else 1

    @property
    def may_span_hosts(self) -> bool:
        return self.value_of("-N", "--nodes") not in (None, "1", "1-1")

    @property
    def known_gpus(self) -> int:
        """The number of GPUs that each client will offer, or 0 if the options do not say."""
        if self.gpus is not None or not (request := _gpu_request(self)):
            return self.gpus or 0
        count = request.rpartition(":")[2]
        per_job = int(count) if count.isdecimal() else 1
        return max(1, per_job // self.hosts) if self.value_of("-G", "--gpus") == request else per_job

    @property
    def takes_whole_host(self) -> bool:
        """Whether to request a whole computer. That is done if the user gave no CPU count, as Slurm's default is 1."""
        return not self.slots and self.value_of(*CPU_OPTIONS) is None

    def value_of(self, *names: str) -> str | None:
        """Return the value of the last of the user's `sbatch` options with one of these names, or None."""
        values = [value for name, value in map(parse_option, self.sbatch) if name in names]
        return values[-1] if values else None


def options_for(given: SlurmOptions, kind: str = "") -> BatchOptions:
    """Return the settings for each machine of a kind. Raises DeployError."""
    return BatchOptions(
        given.tasksprint or this_installation(), given.time, split_options(given.sbatch), given.slots or 0,
        in_bytes(given.memory or 0), given.gpus, given.labels, given.setup, given.interface, given.ports, kind,
        given.pass_env, given.scratch, given.client_timeout,
    )  # fmt: skip


def this_installation() -> str:
    """Return a shell command that runs this TaskSprint, whatever the PATH and the working directory are."""
    command, root = f"{shlex.quote(sys.executable)} -P -m tasksprint", import_root()
    return f'env PYTHONPATH={shlex.quote(root)}"${{PYTHONPATH:+:$PYTHONPATH}}" {command}' if root else command


def parse_option(option: str) -> tuple[str, str]:
    """Return the name and the value of an option that is written as `--name=value` or `-nvalue`."""
    name, _, value = option.partition("=")
    return (name, value) if option.startswith("--") else (option[:2], option[2:])


def split_options(texts: Iterable[str]) -> tuple[str, ...]:
    """Return one word for each option in the values of `--sbatch`. Raises DeployError.

    A value may be `-p long`, `--qos=high --account=lab` or `--comment=my run`, with or without quotes.
    """
    options: list[str] = []
    for text in texts:
        if not text.lstrip().startswith("-") or "\n" in text:
            raise DeployError(f"--sbatch {text!r} is not an option for `sbatch`: write it like --sbatch=--qos=high")
        try:
            words = shlex.split(text)
        except ValueError:  # An unpaired quote is part of the value.
            words = text.split()
        for word in words:
            if re.match("--?[A-Za-z]", word) or not options:
                options.append(word)
            elif parse_option(options[-1])[1]:
                options[-1] += f" {word}"
            else:
                options[-1] += f"={word}" if options[-1].startswith("--") else word
    for name, _ in map(parse_option, options):
        if name in ("-a", "--array", "--wrap", "-W", "--wait"):
            raise DeployError(f"--sbatch={name} cannot be used, because `up slurm` submits its own job array")
    return tuple(options)


def parse_time(text: str) -> float:
    """Return the seconds in one of Slurm's time formats, or infinity for a word such as UNLIMITED."""
    found = re.fullmatch(r"(?:(\d+)-)?(\d+(?::\d+){0,2})", text.strip())
    if found is None:
        return math.inf
    parts = [int(part) for part in found[2].split(":")]
    units = (3600, 60, 1) if found[1] or len(parts) == 3 else (60, 1)
    return int(found[1] or 0) * 86_400 + sum(part * unit for part, unit in zip(parts, units, strict=False))


def cluster_folder(cluster: str) -> Path:
    return home().absolute() / "hosts" / cluster


def machine_folder(cluster: str, number: int) -> Path:
    return cluster_folder(cluster) / f"node-{number:04d}"


def machine_log(cluster: str, number: int) -> Path:
    return cluster_folder(cluster) / f"slurm-{number}.log"


def number_of(folder: str) -> int | None:
    """Return the number of the machine whose directory this is, or None."""
    found = re.search(r"/node-(\d+)$", folder)
    return int(found[1]) if found else None


def joined_file(cluster: str, number: int) -> Path:
    return machine_folder(cluster, number) / JOINED


def prepare_folders(cluster: str, numbers: Iterable[int]) -> None:
    """Create the data directories for the machines with these numbers, before they are submitted."""
    for number in numbers:
        machine_folder(cluster, number).mkdir(parents=True, exist_ok=True, mode=0o700)
        joined_file(cluster, number).unlink(missing_ok=True)
        for folder in _host_folders(cluster, number):
            # An earlier Slurm job that was killed may have left this file behind.
            (folder / "host.json").unlink(missing_ok=True)


def _host_folders(cluster: str, number: int) -> list[Path]:
    """Return the directories of a machine's hosts. Those after the first have their index as a suffix."""
    first = machine_folder(cluster, number)
    return [first, *sorted(first.parent.glob(f"{first.name}.*"))]


def clients_of(cluster: str, number: int, options: BatchOptions) -> tuple[str, ...]:
    """Return the ids of the clients that have started on a machine's hosts."""
    clients = []
    for folder in _host_folders(cluster, number) if options.may_span_hosts else [machine_folder(cluster, number)]:
        with suppress(OSError, ValueError):
            clients.append(json.loads((folder / "host.json").read_text())["client"])
    return tuple(clients)


def last_line(path: Path) -> str:
    """Return the last line of a log, for an error message. A failed setup command is followed by its output."""
    text = ""
    with suppress(OSError), open(path, "rb") as log:
        log.seek(max(0, path.stat().st_size - LOG_END_BYTES))
        text = log.read().decode(errors="replace")
    # Slurm's notice that it has cancelled the job would hide what the job was doing.
    text = re.sub(r"\n.*\*\*\* (JOB|STEP) \S+ ON \S+ CANCELLED AT \S+ \*\*\*", "", text)
    before, marker, failure = text.strip().rpartition(shell_lines.SETUP_FAILED)
    if not marker or "\n" in failure:
        return text.strip().rpartition("\n")[2].removeprefix("tasksprint: ") or "its log is empty"
    output = " ".join(before.rpartition(shell_lines.SETUP_BEGINS)[2].partition("\n")[2].split())
    if len(output) > SETUP_OUTPUT_CHARS:  # Programs put the cause first or last.
        output = f"{output[: SETUP_OUTPUT_CHARS // 2]} ... {output[-SETUP_OUTPUT_CHARS // 2 :]}"
    return (marker + failure).removeprefix("tasksprint: ") + (output and f": {output}")


def log_summary(path: Path) -> str:
    return f"{last_line(path)} (see {path})"


class Submission(Struct, frozen=True):
    """The input of one `sbatch` command: a job array with one job for each machine, or a job for a single machine."""

    cluster: str
    numbers: Sequence[int]  # The numbers of the machines, in ascending order.
    requests: list[str]  # The options that do not depend on the numbers.
    body: list[str]
    # The computers on which Slurm must not run the jobs. They are listed in the script, because they may be too many
    # for a command line.
    excluded: Sequence[str] = ()
    is_array: bool = True

    @property
    def options(self) -> list[str]:
        numbers, folder = self.numbers, str(cluster_folder(self.cluster)).replace("%", "%%")
        if self.is_array:
            is_range = numbers[-1] - numbers[0] < len(numbers)
            array = f"{numbers[0]}-{numbers[-1]}" if is_range else ",".join(map(str, numbers))
            return [f"--array={array}", f"--output={folder}/slurm-%a.log", *self.requests]
        # Without an array index, the working directory shows in Slurm's queue which machine the job is.
        chdir = f"--chdir={machine_folder(self.cluster, numbers[0])}"
        return [f"--output={folder}/slurm-{numbers[0]}.log", *self.requests, chdir]

    @property
    def script(self) -> str:
        options = [*self.options, *([f"--exclude={','.join(self.excluded)}"] if self.excluded else [])]
        start = ["tasksprint_machine=$SLURM_ARRAY_TASK_ID"]
        if not self.is_array:
            folder = shlex.quote(BatchOptions(sbatch=tuple(self.requests)).value_of("-D", "--chdir") or ".")
            # As in an array, the job also starts on a host that lacks the directory.
            start = [f"tasksprint_machine={self.numbers[0]}", f'{{ cd "$SLURM_SUBMIT_DIR" && cd {folder}; }} || true']
        directives = [f"#SBATCH {_quote(option)}" for option in options]
        return "\n".join(["#!/bin/bash", *directives, *start, *self.body]) + "\n"


def submission(
    cluster: str, numbers: Sequence[int], options: BatchOptions, *, autoscaled_as: str = "", login_address: str = ""
) -> Submission:
    """Return the `sbatch` input for a job array. Each job of the array is one *machine* of the cluster.

    All jobs run the same script, and differ only in their array index.

    Parameters:
        cluster: The cluster's name.
        numbers: The array indexes of the jobs, in ascending order.
        options: The resources that each job requests.
        autoscaled_as: The job name, if the jobs belong to an autoscaler. They then run no coordinators.
        login_address: The daemons listen on the network that has a route to this address.
    """
    limit = options.value_of("-t", "--time") or options.time_limit
    is_warned = not 0 < parse_time(limit or "") < WARNED_MIN_S
    # Slurm signals either the batch script or every process that `srun` has started. Only a host reacts to SIGURG.
    warning = "URG" if options.may_span_hosts else "B:TERM"
    excludes = ("-x", "--exclude")
    requests = [
        f"--job-name={autoscaled_as or f'tasksprint-{cluster}'}",
        *([] if options.value_of("-N", "--nodes") else ["--nodes=1"]),
        "--no-requeue" if autoscaled_as else "--requeue", "--open-mode=append",
        *([f"--signal={warning}@{GRACE_S + 10}"] if is_warned else []),
        *([f"--time={options.time_limit}"] if options.time_limit else []), *_resource_options(options),
        *(option for option in options.sbatch if parse_option(option)[0] not in excludes),
    ]  # fmt: skip
    arguments = ["--cluster", cluster, "--shared", "--grace", str(GRACE_S), *_host_arguments(options, login_address)]
    body = [
        *shell_lines.setup(options.setup),
        *shell_lines.client_variables(options.pass_env, options.scratch),
        *shell_lines.END_TIME,
        f"export TASKSPRINT_HOME={shlex.quote(str(home().absolute()))}",
        f"unset {UNSET}",
        f"unset {OF_ARRAY}",
        *_start_lines(options, arguments, is_autoscaled=bool(autoscaled_as)),
    ]
    return Submission(cluster, numbers, requests, body, [hosts] if (hosts := options.value_of(*excludes)) else [])


def _start_lines(options: BatchOptions, arguments: list[str], *, is_autoscaled: bool) -> list[str]:
    """Return lines that run `tasksprint host` on each host of the job."""
    role = f'if [ "$tasksprint_machine" -lt {COORDINATORS} ]; then set --; else set -- --no-coordinator; fi'
    lines = [
        'name="node-$(printf %04d "$tasksprint_machine")"',
        "set -- --no-coordinator --autoscaled" if is_autoscaled else role,
    ]
    start = f'exec {options.program} host --name "$name" "$@" {shlex.join(arguments)}'
    if not options.may_span_hosts:
        return [*lines, start]
    further = '[ "$SLURM_NODEID" = 0 ] || { name="$name.$SLURM_NODEID"; set -- "$@" --no-coordinator; }'
    srun = (
        'srun --nodes="$SLURM_JOB_NUM_NODES" --ntasks="$SLURM_JOB_NUM_NODES" --ntasks-per-node=1 '
        '${SLURM_CPUS_PER_TASK:+--cpus-per-task="$SLURM_CPUS_PER_TASK"} --export=ALL --mpi=none --wait=0 '
        "--kill-on-bad-exit=0"
    )
    on_each_host = shlex.quote("\n".join(["tasksprint_machine=$1", *lines, further, start]))
    # `down` interrupts the batch script. When that exits, Slurm stops the hosts.
    return [f'{srun} /bin/sh -c {on_each_host} sh "$tasksprint_machine" &', "trap exit INT", "wait $!"]


def _resource_options(options: BatchOptions) -> list[str]:
    """Return the `sbatch` options that request what the client will offer."""
    return [
        *(["--exclusive"] if options.takes_whole_host else []),
        *([f"--cpus-per-task={options.slots}"] if options.slots else []),
        *([f"--mem={math.ceil(options.memory / MIB)}M"] if options.memory else []),
        # Add no GPU request if the user passes one with --sbatch, for example to choose the type of GPU.
        *([f"--gres=gpu:{options.gpus}"] if options.gpus and not _gpu_request(options) else []),
    ]


def _gpu_request(options: BatchOptions) -> str:
    """Return the user's request for GPUs in the options for `sbatch`, such as "gpu:a100:2", or ""."""
    resources = [one for one in (options.value_of("--gres") or "").split(",") if "gpu" in one]
    return resources[0] if resources else options.value_of("-G", "--gpus", "--gpus-per-node", "--gpus-per-task") or ""


def _host_arguments(options: BatchOptions, login_address: str) -> list[str]:
    """Return the options that the user gave, for `tasksprint host`. The daemons detect the other values."""
    values = {
        "--client=--slots": options.slots or None, "--client=--memory": options.memory or None,
        "--client=--gpus": options.gpus, "--client=--labels": options.labels,
        "--interface": options.interface, "--ports": options.ports, "--towards": login_address or None,
        "--client-timeout": options.client_timeout,
    }  # fmt: skip
    return [f"{name}={value}" for name, value in values.items() if value is not None]


def _quote(option: str) -> str:
    """Quote an option for an #SBATCH line, which Slurm splits at spaces and ends at a #."""
    if not re.search(r"""[\s#"'\\]""", option):
        return option
    name, value = parse_option(option)
    escaped = re.sub(r'(["\\#])', r"\\\1", value)
    return f'{name}{"=" if name.startswith("--") else " "}"{escaped}"'

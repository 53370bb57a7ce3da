"""`Cluster`, the blocking Python interface to a cluster."""

import asyncio
import os
import weakref
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, NoReturn, Self

from tasksprint import limits
from tasksprint.api.admin import drain
from tasksprint.api.admin.members import list_members
from tasksprint.api.blocking import CLOSED, BlockingConnection
from tasksprint.api.connect import ClusterAddress, resolve_address, start_local
from tasksprint.api.errors import InvalidJob
from tasksprint.api.job import Job, as_json_value
from tasksprint.api.jobs import definition, lookup
from tasksprint.api.jobs.definition import JobDefinition
from tasksprint.api.jobs.job_files import Files
from tasksprint.api.jobs.lookup import add_output_states
from tasksprint.api.jobs.submission import submitted
from tasksprint.api.notebook import dashboard_command, notebook_card
from tasksprint.api.on_dask import ClusterOnDask
from tasksprint.api.records import ClientInfo, JobSummary, MemberInfo
from tasksprint.api.slurm_options import checked
from tasksprint.api.slurm_process import SlurmProcess
from tasksprint.api.ssh_process import SshProcess
from tasksprint.api.status import LIVE, add_client_activity, list_clients, printable_query
from tasksprint.apps import APPS
from tasksprint.basics.units import counted
from tasksprint.local.cluster import LocalCluster
from tasksprint.programs.site_variables import ScriptVariables, inherited
from tasksprint.submitter.connection import ClusterConnection
from tasksprint.submitter.errors import ClusterError
from tasksprint.submitter.login import LOGIN
from tasksprint.wire import queries
from tasksprint.wire.job_progress import JobProgress

START_POLL_S = 0.02  # The interval at which a new local cluster is asked whether its clients have joined.
DISPLAY_S = 5.0  # How long a notebook waits for the cluster when it displays it.

StrPath = str | os.PathLike[str]


class Cluster:
    """A connection to a cluster, for submitting and managing jobs.

    `Cluster()` connects to a long-running cluster, `Cluster.local()` starts a cluster on this machine, and
    `Cluster.ssh()` and `Cluster.slurm()` start one on other machines. `Executor(cluster)` runs Python functions on any
    of them. Use a Cluster as a context manager, or call `close`.

    All methods block, and may be called from several threads or from a notebook. Each
    method raises `ClusterError` if the cluster refuses the request, and `ClusterUnavailable` if no coordinator answers.

    Parameters:
        address: The coordinators as `"host:port,host:port"`. The default is the value of `TASKSPRINT_COORDINATORS`, or
            else the cluster that was chosen with `tasksprint login`.
        cluster: The name of the cluster. The default is the same as on the command line.
        secret_file: The file with the cluster's secret or the user's credential. The default is the same as on the
            command line.
        timeout: How long a request is retried while no coordinator answers, in seconds.

    Raises:
        ValueError: The address is malformed, or there is neither an address nor a login.
        ClusterUnavailable: No coordinator answered within `timeout`.
        ClusterError: The secret file cannot be used, or the cluster rejects the secret.
    """

    def __init__(
        self,
        address: str | None = None,
        *,
        cluster: str | None = None,
        secret_file: StrPath | None = None,
        timeout: float = 30.0,
    ) -> None:
        if not 0 < timeout <= 86_400:
            raise ValueError(f"timeout must be above 0 and at most 86400 seconds, not {timeout!r}")
        if address is None:
            address = os.environ.get("TASKSPRINT_COORDINATORS") or LOGIN
        self._address = resolve_address(address, cluster, secret_file)
        self._is_local = False
        self._open(BlockingConnection(self._address.connect(round(timeout * 1000))), list_members)

    @classmethod
    def local(
        cls, *, coordinators: int = 1, clients: int = 1, slots: int | None = None, folder: StrPath | None = None
    ) -> Self:
        """Start a cluster on this machine, and return when its clients have joined.

        The cluster stops when it is closed or this process ends.

        Parameters:
            coordinators: The number of coordinators. A cluster with three tolerates the failure of one.
            clients: The number of clients.
            slots: The number of tasks that each client runs at a time. The default is the number of cores.
            folder: A directory for the cluster's data. If a cluster is later started in the same directory, unfinished
                jobs continue, and the results of ended jobs can still be fetched. By default the data is deleted when
                the cluster stops.

        Raises:
            ValueError: A number is out of range.
            ClusterError: A daemon cannot start, or `folder` contains something other than this cluster's data.
        """
        _check_range("coordinators", coordinators, 1, limits.REPLICAS_MAX)
        _check_range("clients", clients, 1, 64)
        if slots is not None:
            _check_range("slots", slots, 1, 1024)
        data_dir = None if folder is None else Path(folder).absolute()
        variables = ScriptVariables()
        local = LocalCluster(
            replicas=coordinators,
            clients=clients,
            slots=slots,
            data_dir=data_dir,
            in_memory=True,
            restart_stopped=False,
            environment=inherited(variables.first),
        )

        async def wait_for_clients(connection: ClusterConnection) -> None:
            while True:
                if local.is_ready and len(await list_clients(connection)) >= clients:
                    return
                await asyncio.sleep(START_POLL_S)

        self = cls.__new__(cls)
        self._is_local = True
        self._open(BlockingConnection(start_local(local), local), wait_for_clients)
        addresses, secret_file = tuple(local.coordinators), local.folder / "secret"
        self._address = ClusterAddress(
            addresses, local.identity.cluster, secret_file, variables=variables, is_temporary=folder is None
        )
        return self

    @classmethod
    def slurm(cls, **options: Any) -> Self:
        """Start a cluster whose machines Slurm allocates while there is work. Call this on a login node.

        It returns before any machine has started. The allocations are cancelled and the cluster's data is deleted when
        the Cluster is closed or this process ends, even if it is killed. Your login is not changed.

        Parameters:
            options: The options of `tasksprint up slurm`, such as `max=50, slots=32, time="2:00:00"`, with underscores
                for hyphens. `sbatch` and `setup` take a string or a list. `nodes` sets both `min` and `max`. `kinds`
                maps the names of further kinds of machine to their options: `{"gpu": {"max": 4, "gpus": 1}}`.

        Raises:
            TypeError: An option is unknown, or has the wrong type.
            ValueError: A value is out of range, or two options contradict each other.
            ClusterError: Slurm is missing or rejects the request, or the coordinator cannot start.
        """
        return cls._of_process(SlurmProcess(checked(options)))

    @classmethod
    def ssh(
        cls,
        hosts: Sequence[str],
        *,
        name: str | None = None,
        slots: int | None = None,
        memory: str | int | None = None,
        labels: str | None = None,
        ssh: str | None = None,
        tasksprint: str | None = None,
        interface: str | None = None,
        ports: str | None = None,
        client_timeout: float | None = None,
    ) -> Self:
        """Start a cluster on machines that `ssh` logs in to without a password, and return when they have joined.

        TaskSprint and this version of Python are installed in your home directory on each machine, once. Calls get the
        script's packages unless their Executor has `requirements`. Without a `name`, the cluster is stopped and deleted
        when the Cluster is closed or this process ends, even if it is killed. Your login is not changed.

        Parameters:
            hosts: The machines, as for `ssh`: `["a", "ann@b"]`. The first three also run a coordinator. One that
                cannot start causes a warning.
            name: Makes the cluster outlive this process, until `tasksprint down NAME`. If the cluster exists, connect
                to it, restart the machines that have stopped, and add the new ones.
            slots: The number of tasks that each machine runs at a time. The default is its number of cores.
            memory: The memory for the tasks of each machine, such as `"8G"`.
            labels: The labels of the clients, separated by commas.
            ssh: The SSH command with its options, such as `"ssh -p 2222"`.
            tasksprint: The command that runs TaskSprint on the machines. With it, TaskSprint is not installed.
            interface: The network interface through which the machines reach each other.
            ports: The range of ports on which they listen, such as `"7100-7199"`.
            client_timeout: How many seconds a machine may be silent before its tasks are reassigned.

        Raises:
            TypeError: `hosts` is not a list of strings.
            ValueError: A name or a number is not valid.
            ClusterError: No machine could be started. The message has the reason for each.
        """
        if slots is not None:
            _check_range("slots", slots, 1, 1024)
        process = SshProcess(
            hosts, name, slots=slots, memory=memory, labels=labels, ssh=ssh, tasksprint=tasksprint, interface=interface,
            ports=ports, client_timeout=client_timeout,
        )  # fmt: skip
        return cls._of_process(process)

    @classmethod
    def _of_process(cls, process: SlurmProcess | SshProcess) -> Self:
        self = cls.__new__(cls)
        self._is_local = False
        try:
            self._address = process.address()
            self._open(BlockingConnection(self._address.connect()), list_members, process.close)
        except BaseException:
            process.close()
            raise
        return self

    @classmethod
    def dask(cls, scheduler: Any) -> Self:
        """Start a cluster on the workers of a Dask cluster, such as one of dask-jobqueue for PBS, LSF or Grid Engine.

        The coordinator runs on this machine. Each present and future Dask worker gets a client with one slot for each
        of its threads. All of this ends when the Cluster is closed or this process ends. Dask's cluster keeps running.

        Parameters:
            scheduler: A Dask cluster, a Dask client, or the address of a Dask scheduler.

        Raises:
            TypeError: `scheduler` is none of these.
            ClusterError: `distributed` is missing, the scheduler does not respond, or the coordinator cannot start.
        """
        started = ClusterOnDask(scheduler)
        self = cls.__new__(cls)
        self._is_local = False
        self._open(BlockingConnection(started.start()), list_members)
        self._address = started.address
        return self

    def _open(
        self,
        connection: BlockingConnection,
        check: Callable[[ClusterConnection], Awaitable[object]],
        stop: Callable[[], None] = lambda: None,
    ) -> None:
        """Take ownership of the connection, and run `check` to report an unusable cluster at once.

        `stop` is called after the connection has been closed.
        """
        self._connection, self._stop = connection, stop
        # Close the connection when this Cluster is garbage collected, or when the interpreter exits.
        self._finalizer = weakref.finalize(self, _close, connection, stop)
        try:
            connection.call(check)
        except BaseException:
            connection.close()
            raise

    def _locate(self) -> ClusterAddress:
        """Return the address for an Executor. It refers to this Cluster, which therefore stays open."""
        if not self._finalizer.alive:
            raise RuntimeError(CLOSED)
        return replace(self._address, owner=self)

    def _call[T](self, work: Callable[[ClusterConnection], Awaitable[T]], timeout: float | None = None) -> T:
        """Run `work(connection)` and return its result.

        Each Job keeps a reference to this bound method, so the Cluster is not garbage collected while a Job exists.
        """
        return self._connection.call(work, timeout)

    def close(self) -> None:
        """Disconnect, and stop a cluster that this object has started, unless it has a `name`. Otherwise jobs continue.

        Before a cluster stops, the calls of its Executors are waited for, as at the end of the script.
        """
        try:
            for user, close in list(self._address.users.items()):
                close(user)
        finally:
            self._finalizer.detach()
            _close(self._connection, self._stop)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def __reduce__(self) -> NoReturn:
        raise TypeError("a Cluster belongs to the script, and a call cannot use it")

    def __repr__(self) -> str:
        return f"<Cluster {self.name!r} at {self.address}>"

    def _repr_html_(self) -> str:
        title, address = f"Cluster {self.name!r}", self._address
        try:
            clients = self._call(list_clients, DISPLAY_S)
            jobs = self._call(lambda connection: printable_query(connection, queries.ListJobs()), DISPLAY_S)
        except (ClusterError, TimeoutError, RuntimeError) as error:
            return notebook_card(title, str(error) or "it does not answer", [], "")
        state = f"{counted(sum(row['slots'] for row in clients), 'slot')} on {counted(len(clients), 'machine')}"
        live = [job for job in jobs if job["state"] in LIVE and not lookup.is_internal(job)]
        command = dashboard_command(self.name, () if self._is_local else address.coordinators, address.secret_file)
        return notebook_card(title, state, [(job["name"], JobProgress.of_job(job)) for job in live], command)

    @property
    def address(self) -> str:
        """The comma-separated addresses of the coordinators.

        Another process can connect to the cluster with this value, `name` and `secret_file`.
        """
        return ",".join(self._address.coordinators)

    @property
    def name(self) -> str:
        """The name of the cluster."""
        return self._address.name

    @property
    def secret_file(self) -> Path:
        """The file with the secret or credential that this connection uses."""
        return self._address.secret_file

    # --- Jobs ---------------------------------------------------------------------------------------------

    def submit(
        self,
        source: StrPath | None = None,
        args: Any = None,
        *,
        scheduler: str | Sequence[str] | None = None,
        node: str | Sequence[str] | None = None,
        files: StrPath | Sequence[StrPath] | None = None,
        env: Mapping[str, str] | None = None,
        seed: int = 0,
        name: str | None = None,
        priority: int = 0,
    ) -> Job:
        """Submit a job, as `tasksprint submit --detach` does, and return without waiting for the job to end.

        Local files that the arguments name by a `Path` or an absolute path are first copied to the clients that cannot
        see them.

        Parameters:
            source: A Python file with a scheduler and a node (`"file.py"` or `"file.py:Scheduler"`), a directory with a
                `tasksprint.toml`, or the name of a bundled app such as `"wordcount"`.
            args: The job's arguments: any JSON value, `{}` by default. A `Path` becomes an absolute path, and strings
                are not changed. For a bundled app, give a list of the words that would follow the app's name on the
                command line.
            scheduler: The scheduler's command. Give `scheduler` and `node` together, instead of `source`.
            node: The node's command.
            files: A directory with the files that the two commands need. It is sent with the job. A list may add names
                in the job's directory: `".env"` sends that file, and `"!.env"` leaves it out.
            env: Environment variables for the scheduler and the nodes.
            seed: The number from which the job's random numbers are derived.
            name: The job's name. By default it is derived from `source`.
            priority: A number from -100 to 100. Among the jobs of one user, those with a higher priority run first.

        Returns:
            A handle to the job.

        Raises:
            InvalidJob: The program cannot be found or packed, an input is missing, the arguments are too large, or
                a `.env` would stay behind and `files` does not name it.
            TypeError: The arguments cannot be encoded as JSON.
            ValueError: `seed` or `priority` is out of range.
        """
        _check_range("seed", seed, 0, 2**64 - 1)
        arguments = {} if args is None else as_json_value(args)
        if source is not None and scheduler is None and node is None:
            job = _from_source(source, arguments, seed, files)
        elif source is None and scheduler and node:
            scheduler, node = (each if isinstance(each, str) else list(each) for each in (scheduler, node))
            job = definition.from_commands(scheduler, node, files, arguments, seed)
        else:
            raise InvalidJob("give either a source, or both scheduler and node (and optionally files)")
        return self._submit(job, env, name, priority, arguments)

    def submit_mapreduce(
        self,
        source: StrPath,
        inputs: StrPath | Sequence[StrPath],
        *,
        settings: Mapping[str, Any] | None = None,
        env: Mapping[str, str] | None = None,
        name: str | None = None,
        priority: int = 0,
        **options: Any,
    ) -> Job:
        """Submit a MapReduce job, as `tasksprint submit mapreduce --detach` does, and return without waiting for it.

        This method checks the job's Python file by importing it in this process. Any exception that the import raises
        propagates to the caller.

        Parameters:
            source: A Python file that defines `map` and `reduce`, or the name of a bundled job such as `"sort"`.
            inputs: Files, directories, glob patterns or URLs. Local files are copied to clients that cannot see them.
            settings: The keyword arguments for the job's `setup` function, like `--set` on the command line.
            env: Environment variables for all processes of the job.
            name: The job's name. By default it is derived from `source`.
            priority: The job's priority, as for `submit`.
            options: The input and output options of `Executor.mapreduce`, such as `output_format` and `parts`, and
                `files` as for `submit`.

        Returns:
            A handle to the job. Its `fetch` method downloads the output files.

        Raises:
            InvalidJob: An input does not exist, an option has a wrong value, or the file does not define a job.
            TypeError: An option is unknown.
        """
        # This import is deferred because the MapReduce app is slow to import.
        from tasksprint.api.jobs.mapreduce import mapreduce_job_for_python

        paths = [os.fspath(path) for path in ([inputs] if isinstance(inputs, str | os.PathLike) else inputs)]
        job = mapreduce_job_for_python(
            os.fspath(source), paths, settings=as_json_value(dict(settings or {})), **options
        )
        return self._submit(job, env, name, priority, paths)

    def _submit(
        self, job: JobDefinition, env: Mapping[str, str] | None, name: str | None, priority: int, paths: Any
    ) -> Job:
        _check_range("priority", priority, -100, 100)
        if name is not None and not isinstance(name, str):
            raise TypeError(f"name must be a string, not {name!r}")
        for variable in env or ():
            if not variable or "=" in variable or variable.startswith("-"):
                raise InvalidJob(f"{variable!r} is not a valid name for an environment variable")
        inputs = [str(path) for path in paths] if job.app is not None and job.app.name in definition.FILE_APPS else []
        assignments = [f"{variable}={value}" for variable, value in (env or {}).items()]
        job = job.with_environment(assignments).with_command_files().retained(name, priority)
        job = job.placed(is_local=self._is_local)

        async def submit(connection: ClusterConnection) -> str:
            async with submitted(connection, job, send_files=not self._is_local, detach=True) as job_id:
                return job_id

        folders = [each if "://" in each else os.path.abspath(each) for each in inputs]
        return Job(self._call, self._call(submit), folders, job.left_out)

    def jobs(self, *, mine: bool = False, internal: bool = False) -> list[JobSummary]:
        """Return the status of all running and ended jobs, oldest first.

        Parameters:
            mine: Return only this user's jobs.
            internal: Also return the jobs that only copy the input files of other jobs.
        """

        async def summaries(connection: ClusterConnection) -> list[JobSummary]:
            rows = await lookup.list_jobs(connection, mine=mine, internal=internal)
            await add_output_states(connection, rows)
            return [JobSummary.from_row(row) for row in rows]

        return self._call(summaries)

    def job(self, id_or_name: str) -> Job:
        """Return the handle of a job that was submitted earlier, by any process.

        Parameters:
            id_or_name: The job's name, its id, or at least the first four digits of its id.

        Raises:
            JobNotFound: No job matches, or several do.
        """
        if not isinstance(id_or_name, str):
            raise TypeError(f"job() takes a job's name or id as a string, not {id_or_name!r}")
        return Job(self._call, lookup.match_job(id_or_name, self._call(lookup.list_jobs)))

    # --- Machines -----------------------------------------------------------------------------------------

    def members(self) -> list[MemberInfo]:
        """Return the coordinators of the cluster."""
        return [MemberInfo.from_row(row) for row in self._call(list_members)]

    def clients(self, *, dead: bool = False) -> list[ClientInfo]:
        """Return the live clients of the cluster. If `dead` is true, append the clients that have died or left."""

        async def infos(connection: ClusterConnection) -> list[ClientInfo]:
            cluster = await printable_query(connection, queries.ClusterStatus())
            await add_client_activity(connection, cluster["clients"])
            departed = cluster.get("departed", []) if dead else []
            return [*map(ClientInfo.from_row, cluster["clients"]), *map(ClientInfo.from_departed_row, departed)]

        return self._call(infos)

    def drain(self, client: str, *, wait: bool = True, timeout: float | None = None) -> None:
        """Let a client finish its tasks, hand its results to other clients, and leave the cluster.

        This needs the cluster's secret. A submitter's credential is not enough.

        Parameters:
            client: The client's id, a prefix of its id, its address or its host name.
            wait: Whether to wait until the client has left.
            timeout: The longest time to wait, in seconds. The draining continues after a timeout.

        Raises:
            ClusterError: No client matches, several do, no other client can take over, or the client died or restarted.
            TimeoutError: The client has not left within `timeout`.
        """
        client_id = self._set_draining(client, True)
        if wait:
            self._call(lambda connection: drain.wait_until_drained(connection, client_id), timeout)

    def cancel_drain(self, client: str) -> None:
        """Let a client that is being drained take new tasks again. `client` identifies the client, as in `drain`."""
        self._set_draining(client, False)

    def _set_draining(self, client: str, draining: bool) -> str:
        if not client:  # Reject an empty string, which would match every client as a prefix of its id.
            raise ValueError("client is empty: give an id, an address or a host name from `clients()`")
        return self._call(lambda connection: drain.set_draining(connection, client, draining))


def _close(connection: BlockingConnection, stop: Callable[[], None]) -> None:
    try:
        connection.close()
    finally:
        stop()


def _from_source(source: StrPath, arguments: Any, seed: int, files: Files) -> JobDefinition:
    """Return the job that `source` names: a bundled app, a Python file or a directory.

    Only a string can name an app. A `Path` always names a file or a directory.
    """
    if not isinstance(source, str) or source not in APPS:
        return definition.from_path(os.fspath(source), arguments, seed, files)
    if files is not None:
        raise InvalidJob(f"the app {source} takes no files")
    if source == "mapreduce":
        raise InvalidJob("use submit_mapreduce() to submit a MapReduce job")
    words = arguments or []
    if not isinstance(words, list) or not all(isinstance(word, str) for word in words):
        raise InvalidJob(f"the args of {source} must be a list of strings or paths, as on the command line")
    return definition.from_app_words(APPS[source], words, seed)


def _check_range(name: str, value: int, lowest: int, highest: int) -> None:
    if type(value) is not int or not lowest <= value <= highest:
        raise ValueError(f"{name} must be an integer from {lowest} to {highest}, not {value!r}")

"""The systems that actors.py measures, behind one interface.

Ray runs in an environment without TaskSprint, and the reverse, so each library is imported only where it is used.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

SLOTS = 2
START_S = 60


class TaskSprint:
    """An Executor. Calls are made through the handle's methods, and return futures."""

    def __init__(self, executor: Any, replace_machine: Callable[[], None]) -> None:
        self.executor, self.replace_machine = executor, replace_machine

    def actor(self, cls: type, *args: Any, read_only: str) -> Any:
        """Create an actor, and mark the method with the name `read_only`, so that it is never replayed."""
        import tasksprint

        setattr(cls, read_only, tasksprint.read_only(getattr(cls, read_only)))
        return self.executor.actor(cls, *args)

    def method(self, actor: Any, name: str) -> Callable[..., Any]:
        return getattr(actor, name)

    def result(self, call: Any) -> Any:
        return call.result()

    def results(self, calls: list[Any]) -> list[Any]:
        return [call.result() for call in calls]

    def save(self, actor: Any) -> None:
        self.executor.save(actor).result()

    def stream(self, generate: Callable[..., Iterable[Any]], *args: Any) -> Iterator[Any]:
        return self.executor.stream(generate, *args)


class Ray:
    """Ray's driver. Its actors are created with `actor_options`."""

    def __init__(self, ray: Any, replace_machine: Callable[[], object], **actor_options: int) -> None:
        self.ray, self.replace_machine, self.actor_options = ray, replace_machine, actor_options
        self.result = self.results = ray.get

    def actor(self, cls: type, *args: Any, read_only: str) -> Any:
        return self.ray.remote(cls).options(**self.actor_options).remote(*args)

    def method(self, actor: Any, name: str) -> Callable[..., Any]:
        return getattr(actor, name).remote

    def save(self, actor: Any) -> None:
        """Do nothing, because Ray does not save actors."""

    def stream(self, generate: Callable[..., Iterable[Any]], *args: Any) -> Iterator[Any]:
        return map(self.ray.get, self.ray.remote(generate).remote(*args))


System = TaskSprint | Ray


@contextlib.contextmanager
def local(folder: Path, loses_machines: bool) -> Iterator[System]:
    """Start an Executor with its own cluster, which restarts its only client if that is killed."""
    from tasksprint import Executor

    with Executor(SLOTS) as executor:
        yield TaskSprint(executor, lambda: None)


@contextlib.contextmanager
def durable(folder: Path, loses_machines: bool) -> Iterator[System]:
    """Start three coordinators with their journals in `folder`, and two clients. A killed client never returns."""
    from tasksprint import Executor
    from tasksprint.local.cluster import LocalCluster

    cluster = LocalCluster(replicas=3, clients=2, slots=SLOTS, data_dir=folder, supervise=False)
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()

    def wait_until_ready() -> None:
        deadline = time.monotonic() + START_S
        while not cluster.is_ready:
            if time.monotonic() > deadline:
                raise SystemExit(f"the cluster did not start within {START_S} seconds")
            time.sleep(0.05)

    async def add_client() -> None:
        cluster.add_client(f"client-{len(cluster.members)}")

    def replace_machine() -> None:
        asyncio.run_coroutine_threadsafe(add_client(), loop).result()
        wait_until_ready()

    asyncio.run_coroutine_threadsafe(cluster.__aenter__(), loop).result()
    try:
        wait_until_ready()
        address = ",".join(cluster.coordinators)
        with Executor(address, cluster=cluster.identity.cluster, secret_file=folder / "secret") as executor:
            yield TaskSprint(executor, replace_machine)
    finally:
        asyncio.run_coroutine_threadsafe(cluster.__aexit__(), loop).result()


@contextlib.contextmanager
def ray(folder: Path, loses_machines: bool) -> Iterator[System]:
    """Start Ray with its defaults, or, if machines will be killed, as a head and two machines that restart actors."""
    import ray
    from ray.cluster_utils import Cluster

    quiet = {"logging_level": "ERROR", "log_to_driver": False}
    with contextlib.ExitStack() as stack:
        if loses_machines:
            cluster = Cluster()
            stack.callback(cluster.shutdown)
            for cores in (0, SLOTS, SLOTS):
                cluster.add_node(num_cpus=cores, include_dashboard=False, node_ip_address="127.0.0.1")
            ray.init(address=cluster.address, _node_ip_address="127.0.0.1", **quiet)
            add_machine = partial(cluster.add_node, num_cpus=SLOTS, node_ip_address="127.0.0.1")
            # An actor that needs a core is never placed on the head.
            system = Ray(ray, add_machine, num_cpus=1, max_restarts=-1, max_task_retries=-1)
        else:
            ray.init(address="local", num_cpus=SLOTS, _node_ip_address="127.0.0.1", include_dashboard=False, **quiet)
            system = Ray(ray, lambda: None)
        stack.callback(ray.shutdown)
        yield system


SYSTEMS = {"local": local, "durable": durable, "ray": ray}

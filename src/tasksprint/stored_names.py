"""The names under which TaskSprint's own classes and functions are stored, wherever their code lives today.

A pickle refers to a class or function by its module and name. Those names end up in stored calls, results, exceptions
and actors, in cache keys, and in the calls that are sent to nodes of another release. So they can never change, even
when the code moves. `TABLE` maps them to today's code, and an import hook applies it:

- When today's module is imported, each of its listed objects gets the stored name as its `__module__` and
  `__qualname__`. Every pickler therefore writes the stored name.
- A stored module has all its stored names as attributes. If it no longer exists, importing it creates a stand-in. Every
  unpickler, import statement and node command therefore finds them.

**To move or rename code**, change only the middle and last columns, and split a row if its names part ways. Write
`stored=today` for a name that has changed. **To pickle a new class or function**, add it under its current name.
"""

import os
import sys
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from types import ModuleType

# Each row has a stored module, today's module, and the names. If an object has several stored names, the first is
# written. The stored modules lack the prefix "tasksprint.", so that replacing a module's path throughout the source
# leaves them alone.
TABLE = [
    ("api.cluster", "tasksprint.api.cluster", "Cluster"),
    ("api.errors", "tasksprint.api.errors", "InvalidJob JobCancelled JobFailed JobNotFound"),
    ("api.job", "tasksprint.api.job", "Job"),
    ("api.records", "tasksprint.api.records", "ClientInfo JobSummary LogOutput MemberInfo"),
    ("apps.calls.actor_state", "tasksprint.worker.actors.actor_state", "NotSaveable global_named use_as_dict"),
    ("apps.calls.actors", "tasksprint.worker.actors.actors", "read_only"),
    ("apps.calls.array_views", "tasksprint.pickling.array_views", "view_of"),
    ("apps.calls.blobs", "tasksprint.pickling.blobs", "read_location"),
    ("apps.calls.by_value", "tasksprint.pickling.by_value", "UnpicklableType cached custom_enum register_all"),
    ("apps.calls.by_value", "tasksprint.pickling.by_value", "fill_class fill_new_class skeleton tracked_class"),
    ("apps.calls.context", "tasksprint.worker.caller_code.context", "Context Setup"),
    ("apps.calls.dask_exchange", "tasksprint.worker.integrations.dask_exchange", "Collector Received merge_items"),
    ("apps.calls.dask_exchange", "tasksprint.worker.integrations.dask_exchange", "merge_rows gather receive"),
    ("apps.calls.dask_exchange", "tasksprint.legacy.worker.dask_calls", "select_items select_rows"),
    ("apps.calls.dask_exchange", "tasksprint.worker.integrations.dask_exchange", "split_items split_rows"),
    ("worker.integrations.dask_bundle", "tasksprint.worker.integrations.dask_bundle", "Bundle"),
    ("apps.calls.dask_task", "tasksprint.worker.integrations.dask_task", "Deferred NotShared Runner concrete"),
    ("apps.calls.exceptions", "tasksprint.pickling.exceptions", "Unpicklable create restore restore_reduced"),
    ("apps.calls.given", "tasksprint.pickling.call_inputs", "InputFailed mapped memmap_view read_only result shared"),
    ("worker.packages.provision", "tasksprint.worker.packages.provision", "Unreachable"),
    ("pickling.secret_variables", "tasksprint.pickling.secret_variables", "load"),
    ("worker.pickling.given", "tasksprint.pickling.call_inputs", "raw"),
    ("apps.calls.given", "tasksprint.legacy.worker.pickles_0_2", "cached module_globals rebuilt"),
    ("apps.calls.inner", "tasksprint.worker.nested_calls", "Inner=NestedCall _itself"),
    ("apps.calls.joblib_batch", "tasksprint.worker.integrations.joblib_batch", "InPlaceBackend run"),
    ("apps.calls.modules", "tasksprint.legacy.worker.modules", "Source travelled=sent_modules"),
    ("apps.calls.node", "tasksprint.worker.node", "Calls"),
    ("apps.calls.node", "tasksprint.sdk.machine_faults", "Unfit"),
    ("apps.calls.pool_functions", "tasksprint.worker.integrations.pool_functions", "Chunk Plain StarChunk"),
    ("apps.calls.requirements", "tasksprint.worker.packages.plan", "NotInstalled"),
    ("apps.calls.running", "tasksprint.worker.running", "checkpoint report restored"),
    ("apps.calls.script", "tasksprint.mirror.copies.tables", "Definition define_class define_function update_class"),
    ("apps.calls.script", "tasksprint.worker.caller_code.main", "fill_cell lookup named_or namespace"),
    ("apps.calls.user_code", "tasksprint.worker.caller_code.user_code", "Archive Module install"),
    ("apps.calls.worker", "tasksprint.worker.process", "InitializerFailed MissingModule"),
    ("apps.calls.node", "tasksprint.worker.process", "MissingModule"),
    ("apps.mapreduce.general", "tasksprint.legacy.mapreduce_classes", "Job MapReduce"),
    ("worker.caller_code.counterparts", "tasksprint.mirror.modules.counterparts", "Unavailable"),
    ("worker.caller_code.imported_modules", "tasksprint.mirror.imports.description", "Imports"),
    ("worker.caller_code.imported_modules", "tasksprint.mirror.imports.imported_modules", "install"),
    ("worker.caller_code.imported_modules", "tasksprint.worker.caller_code.context", "understood"),
    ("worker.caller_code.object_graph", "tasksprint.mirror.modules.object_graph", "Record"),
    ("worker.caller_code.records", "tasksprint.mirror.modules.object_graph", "Intent Snapshot"),
    ("worker.caller_code.spawn", "tasksprint.worker.caller_code.spawn", "SpawnedScript"),
    ("worker.outputs.plan", "tasksprint.legacy.worker.files_0_6.plan", "Plan=OutputsPlan WithOutputs"),
    ("worker.working_directory", "tasksprint.legacy.worker.files_0_6.working_directory", "enter_shared"),
    ("needs_release_0_8", "tasksprint.pickling.stored_code", "loads with_constants"),
    ("pickling.translation", "tasksprint.pickling.translation", "UnusableCode"),
    ("worker.pickling.borrowed", "tasksprint.pickling.borrowed", "Descriptor lock"),
    ("pickling.builtin_sentinels", "tasksprint.pickling.builtin_sentinels", "create of_script"),
    ("worker.pickling.by_value", "tasksprint.pickling.by_value", "original_builtin"),
    ("worker.pickling.lazy_imports", "tasksprint.pickling.lazy_imports", "declare"),
    ("worker.pickling.notices", "tasksprint.pickling.notices", "received"),
    ("worker.pickling.unsendable", "tasksprint.pickling.unsendable", "Unsendable"),
    ("basics.user_warnings", "tasksprint.basics.user_warnings", "MirrorWarning"),
    ("executor.actors.handles", "tasksprint.executor.actors.handles", "Actor ActorPool Stream"),
    ("executor.actors.remote", "tasksprint.executor.actors.remote", "RemoteActor handle result_itself"),
    ("executor.collection", "tasksprint.executor.collection.collection", "Group Join Sort Top"),
    ("executor.collection", "tasksprint.executor.collection.collection", "flattened mapped reduced returned written"),
    ("executor.collection", "tasksprint.executor.collection.collection", "applied_to kept_by"),
    ("executor.collection", "tasksprint.executor.collection.collection", "Gathering OnTables ReduceByKey"),
    ("executor.collection", "tasksprint.executor.collection.collection", "column_names counted done linked unchanged"),
    ("executor.collection_aggregate", "tasksprint.executor.collection.aggregate", "Aggregate"),
    ("executor.collection_batches", "tasksprint.executor.collection.batches", "inspected tried"),
    ("executor.table_join", "tasksprint.executor.collection.table_join", "TableJoin"),
    ("executor.dask_graph", "tasksprint.legacy.worker.dask_calls", "call"),
    ("executor.executor", "tasksprint.executor.executor", "Executor NestedExecutor"),
    ("executor.executor", "tasksprint.worker.integrations.pool_functions", "Chunk=MapChunk"),
    ("executor.futures", "tasksprint.executor.futures", "Call"),
    ("executor.futures", "tasksprint.executor.nested_future", "InnerCall=NestedFuture"),
    ("executor.integrations.joblib_backend", "tasksprint.executor.integrations.joblib_backend", "TasksprintBackend"),
    ("executor.integrations.joblib_backend", "tasksprint.executor.integrations.joblib_backend", "WorkerFailed"),
    ("executor.joblib_backend", "tasksprint.executor.integrations.joblib_backend", "TasksprintBackend"),
    ("executor.mapreduce", "tasksprint.executor.mapreduce", "InputWarning MapReduceFailed"),
    ("executor.nested", "tasksprint.executor.executor", "NestedExecutor inside"),
    ("executor.nested", "tasksprint.executor.nested_future", "InnerCall=NestedFuture"),
    ("executor.outcomes", "tasksprint.executor.outcomes", "ActorFailed CallFailed CallKilled CallTimeout"),
    ("executor.outcomes", "tasksprint.executor.outcomes", "DiskFailed RecordFailed"),
    ("executor.replacing.replacement", "tasksprint.executor.replacing.replacement", "replace_pools"),
    ("executor.resume.record", "tasksprint.executor.resume.record", "Damaged"),
    ("executor.resume.report", "tasksprint.executor.resume.report", "ResumeReport"),
    ("executor.resume.runs", "tasksprint.executor.resume.runs", "resume_report"),
    ("executor.resume.sameness", "tasksprint.executor.caller_code.sameness", "Undecidable"),
    ("executor.pool.pool", "tasksprint.executor.pool.pool", "Pool"),
    ("native.pieces", "tasksprint.native.pieces", "count_words"),
    ("sdk.faults", "tasksprint.sdk.faults", "TaskFailed"),
    ("sdk.files", "tasksprint.sdk.files", "File"),
    ("sdk.node", "tasksprint.sdk.node", "Node task"),
    ("sdk.scheduler", "tasksprint.sdk.scheduler", "Scheduler"),
    ("sdk.tasks", "tasksprint.sdk.tasks", "Task"),
    ("submitter.errors", "tasksprint.submitter.errors", "ClusterError ClusterUnavailable"),
    ("worker.actors.actor_state", "tasksprint.worker.actors.actor_state", "TooLarge"),
    ("worker.actors.event_loop", "tasksprint.worker.actors.event_loop", "the_loop"),
    ("worker.actors.saves", "tasksprint.worker.actors.saves", "load"),
    ("worker.actors.tensors", "tasksprint.worker.actors.tensors", "fill storage_of tensor_of"),
    ("worker.pickling.shared_memory", "tasksprint.pickling.shared_memory", "unwritable"),
    ("worker.queues", "tasksprint.worker.queues", "ScriptsQueue"),
    ("worker.variables", "tasksprint.worker.variables", "apply"),
]
PREFIX = "tasksprint."
# The stored name of `worker.node`, which is the node of an Executor's job. The node's command is stored with the job,
# and is part of cache keys.
CALLS_NODE = PREFIX + "apps.calls.node"

_by_stored: dict[str, dict[str, tuple[str, str]]] = {}  # Stored module → stored name → today's module and name.
_by_today: dict[str, dict[str, tuple[str, str]]] = {}  # Today's module → name → the module and name to write.
_stored_packages: set[str] = set()
has_stored_name: set[int] = set()  # The `id` of each object that has been given its stored name.


def install() -> None:
    """Apply the table to all later imports. This must happen before any other module of the package is imported."""
    for stored, today, names in TABLE:
        # Pickle abbreviates a repeated string only if it is the same object, and cache keys depend on that.
        stored = package = sys.intern(PREFIX + stored)
        for entry in names.split():
            name, _, renamed = entry.partition("=")
            _by_stored.setdefault(stored, {})[name] = today, renamed or name
            _by_today.setdefault(today, {}).setdefault(renamed or name, (stored, name))
        while (package := package.rpartition(".")[0]).startswith(PREFIX):
            _stored_packages.add(package)
    sys.meta_path.insert(0, _Hook)


class _Hook:
    """The import finder for the modules in the table, and the loader of stand-ins."""

    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None = None, target: object = None) -> ModuleSpec | None:
        if name not in _by_stored and name not in _by_today and name not in _stored_packages:
            return None
        spec = _real_spec(name)
        if spec is None:
            is_stored = name in _by_stored or name in _stored_packages
            stand_in = ModuleSpec(name, _Hook, is_package=name in _stored_packages)  # type: ignore[arg-type]
            return stand_in if is_stored else None
        assert spec.loader is not None
        execute = spec.loader.exec_module

        def execute_and_name(module: ModuleType) -> None:
            execute(module)
            _offer_stored_names(module)
            _give_stored_names(module)

        spec.loader.exec_module = execute_and_name  # type: ignore[method-assign]
        return spec

    @staticmethod
    def create_module(spec: ModuleSpec) -> None:
        return None

    @staticmethod
    def exec_module(module: ModuleType) -> None:
        vars(module)["__all__"] = list(_by_stored.get(module.__name__, {}))  # A stored program may import `*`.
        _offer_stored_names(module)


def _real_spec(name: str) -> ModuleSpec | None:
    """Find one of our modules without importing its packages. A directory that a move has left behind is no module."""
    spec = PathFinder.find_spec(name, [os.path.join(os.path.dirname(__file__), *name.split(".")[1:-1])])
    return spec if spec is not None and spec.origin else None


def _offer_stored_names(module: ModuleType) -> None:
    """Make a module import the stored names that it lacks from today's modules, when they are first used."""
    homes = _by_stored.get(module.__name__, {})

    def find(name: str) -> object:
        if name not in homes or homes[name] == (module.__name__, name):
            raise AttributeError(f"module {module.__name__!r} has no attribute {name!r}")
        return getattr(import_module(homes[name][0]), homes[name][1])

    if homes.keys() - vars(module).keys():
        vars(module).update(__getattr__=find, __dir__=lambda: {*vars(module), *homes})


def _give_stored_names(module: ModuleType) -> None:
    for today, (stored, name) in _by_today.get(module.__name__, {}).items():
        if today not in vars(module):
            raise ImportError(f"{module.__name__} has no {today}: update its row of the table in {__file__}")
        value = vars(module)[today]
        value.__module__ = stored
        for member in vars(value).values() if isinstance(value, type) else ():  # Methods are pickled by name too.
            function = getattr(member, "__func__", member)
            if isinstance(function, type(install)) and function.__module__ == module.__name__:
                function.__module__ = stored
        if name != today:
            value.__qualname__ = name
        has_stored_name.add(id(value))
        # Create the stand-in now, because cloudpickle copies the code of an object whose module is not imported.
        if stored not in sys.modules and _real_spec(stored) is None:
            import_module(stored)

"""Lists the globals of a call that the script has computed with `hash`, for `text_hashes`."""

from collections.abc import Sequence
from types import ModuleType, NoneType

from tasksprint.executor.pickling.pickles import Pickled
from tasksprint.mirror.copies.sent_globals import Checked
from tasksprint.mirror.copies.text_hashes import PROBE, Hashed
from tasksprint.mirror.modules.module_snapshots import ModuleSnapshots
from tasksprint.mirror.reading.script_code import ScriptCode
from tasksprint.mirror.script_import.imported_globals import is_as_imported
from tasksprint.mirror.script_import.taken_globals import CONTAINERS
from tasksprint.pickling import layout
from tasksprint.pickling.module_locations import SCRIPT_NAMES


def among(needs: Sequence[Pickled], used: Checked, snapshots: ModuleSnapshots) -> Hashed | None:
    """Return None if the call has nothing of the kind, or does not use `hash`, or the initializer computes it again."""
    script = snapshots.read_script()
    found = sorted(script.hashed_globals - snapshots.hashed_by_initializer)
    if not found:
        return None
    pickles = [*needs, *(each.pickled for each in used.values())]
    has_modules = any(each.modules for each in pickles)
    codes = (it for it in script.own_codes if it.co_qualname.partition(".")[0] in used and it.co_name != "__hash__")
    is_named = any("hash" in each.names for each in needs) or any("hash" in each.co_names for each in codes)
    if not (is_named or (has_modules and script.hashing_functions - {"__hash__"})):
        return None
    found = [each for each in found if _may_hold_hash(layout.global_at(*each))]
    own = [name for module, name in found if module in SCRIPT_NAMES and name in used]
    of_modules = [f"{module}.{name}" for module, name in found if module not in SCRIPT_NAMES and has_modules]
    # A module's object gets the script's state even after an import.
    importable = [name for name in own if not used[name].generation and _is_only_of_top_level(name, script)]
    return Hashed(hash(PROBE), names, importable) if (names := own + of_modules) else None


def _is_only_of_top_level(name: str, script: ScriptCode) -> bool:
    return is_as_imported(name) and ("__main__", name) not in script.hashed_under_guard


def _may_hold_hash(value: object) -> bool:
    if type(value) in CONTAINERS:
        return bool(value)
    return value is not layout.MISSING and type(value) not in (bool, float, NoneType, ModuleType)

"""Makes the random numbers of calls follow the script's own generators, if the Executor has no `seed`.

Each generator gets a *salt*, which workers mix into the seed of every call (`sdk.seeding`). It is a digest of the
generator's state in the script, so it repeats exactly if the script has seeded that generator. The salts travel in the
calls' context, so a call that runs again gets the same ones.

The script's generators are read at the Executor's first call, and are not advanced. A module that draws numbers while a
worker imports it does not change a call's numbers, if the script has imported it too and neither it nor the call seeds
the generator. torch is left alone once the user's code has seeded it in a worker.
"""

import hashlib
import itertools
import os
import sys

from tasksprint.sdk import seeding
from tasksprint.sdk.import_hook import is_complete
from tasksprint.worker.settings import ProcessSetting

_positions = itertools.count()


class ScriptSeeds:
    """The salts of one Executor. Its position among the script's Executors keeps theirs apart."""

    def __init__(self) -> None:
        self.position, self._entropy = next(_positions), os.urandom(16)

    def setting(self) -> ProcessSetting:
        """Read the generators without advancing them, and return the setting that gives workers the salts."""
        salts = {}
        for name in seeding.SALTED:
            state = seeding.pickled_state(name) if name in sys.modules and is_complete(name) else b""
            text = f"{name} {self.position} ".encode() + (state or self._entropy)
            salts[name] = int.from_bytes(hashlib.sha256(text).digest()[:8])
        return seeding.__name__, seeding.follow_script.__name__, (salts,), {}

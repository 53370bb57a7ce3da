"""Shows each test only the modules of this suite that it imports itself.

An Executor sends its workers all imported modules of a user's package, and `tests` is such a package. The calls of a
test would otherwise carry the state of all other tests, which takes seconds and lets one test disturb another.
"""

import re
import sys
from pathlib import Path

import pytest

IMPORT = re.compile(r"^ *from (tests[\w.]*) import (\([^)]*\)|.*)", re.MULTILINE)


def with_imports(names):
    """Return the loaded modules among `names`, their packages, and the modules of this suite that all these import."""
    found, waiting = set(), list(names)
    while waiting:
        name = waiting.pop()
        if name in sys.modules and name not in found:
            found.add(name)
            waiting.append(name.rpartition(".")[0])
            file = getattr(sys.modules[name], "__file__", None)
            for module, imported in IMPORT.findall(Path(file).read_text()) if file else ():
                waiting += [module, *(f"{module}.{each}" for each in re.findall(r"\w+", imported))]
    return found


@pytest.fixture(scope="module", autouse=True)
def _only_own_modules(request):
    name = request.module.__name__
    own = with_imports([name, f"{name.rpartition('.')[0]}.conftest"])
    others = [each for each in sys.modules if each.startswith("tests.") and each not in own]
    with pytest.MonkeyPatch.context() as patch:
        for other in sorted(others, reverse=True):
            package, _, last = other.rpartition(".")
            patch.delattr(sys.modules[package], last, raising=False)
            patch.delitem(sys.modules, other)
        yield

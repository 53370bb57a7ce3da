"""A module that an import hook has changed, as those of typeguard and beartype do, is the same in the workers."""

import pytest
from tests.cluster.running import script
from tests.mirror.refusals import refused

HOOK = """
import importlib.machinery as machinery, sys
class Doubler(machinery.SourceFileLoader):
    def source_to_code(self, data, path, *_): return compile(data.replace(b"return 1", b"return 2"), path, "exec")
class Finder:
    def find_spec(self, name, path, target=None):
        if name == "lab.work" and (spec := machinery.PathFinder.find_spec(name, path)):
            spec.loader = Doubler(name, spec.origin)
            return spec
def install(): sys.meta_path.insert(sys.meta_path.index(machinery.PathFinder), Finder())
"""
INSTALL = "import hook; hook.install()"
SCRIPT = """
{top}
if __name__ == "__main__":
    {guarded}
    import lab.work, pathlib, tasksprint
    with tasksprint.Executor(1, state={state!r}) as ex:
        {then}
        print(ex.submit(lab.work.value).result())
"""


def run(folder, package="", top="", guarded="", then="", state="mirror"):
    (folder / "hook.py").write_text(HOOK)
    (folder / "lab").mkdir()
    (folder / "lab" / "__init__.py").write_text(package)
    (folder / "lab" / "work.py").write_text("def value(): return 1")
    return script(folder, SCRIPT.format(top=top, guarded=guarded, then=then, state=state))


@pytest.mark.parametrize("state", ["mirror", "spawn"])
@pytest.mark.parametrize("place", ["package", "top"])
def test_a_worker_imports_a_module_through_the_same_hook(tmp_path, place, state):
    done = run(tmp_path, state=state, **{place: INSTALL})
    assert (done.stdout, done.stderr) == ("2\n", "")


def test_a_hook_that_workers_cannot_get_is_named(tmp_path):
    with refused("lab.work through the import hook Doubler"):
        run(tmp_path, guarded=INSTALL)


def test_a_hook_does_not_run_a_file_that_was_edited_since(tmp_path):
    with refused("work.py was edited after the script imported it"):
        run(tmp_path, package=INSTALL, then="pathlib.Path(lab.work.__file__).write_text('def value(): return 30')")

"""Generates scripts, kills and edits. Each run with `resume=` must give the results and files of a run without it.

RESUME_SEEDS=FIRST:END chooses the seeds of the slow test.
"""

import os
import random
import shutil
import signal

import pytest
from tests.cluster.executor.resumed import Project, remote  # noqa: F401

CASES = "abcdef"
# Each is an expression in `case`, which is a letter, and `path`, which is the path of that case's input.
READS = [
    "Path(path).read_text()",
    "Path(f'data/{case}').read_text()",
    "remembered()",
    "sorted(os.listdir('extra'))",
    "os.path.exists(f'extra/{case}')",
    "subprocess.check_output(['cat', path])",
    "Path('link').read_text()",
    "helper.scale() + RATE",
    "__import__('importlib').import_module('plug' + 'in').value()",
    "os.environ['LEVEL']",
    "random.random()",
]
WRITES = [
    "pass",
    "Path(f'out/{name}-{case}').write_text(text)",
    "Path(f'out/new-{case}').write_text(text); os.replace(f'out/new-{case}', f'out/{name}-{case}')",
    "subprocess.run(f'cat > out/{name}-{case}', shell=True, input=text, text=True)",
    "with open('rows', 'a') as rows: rows.write(f'{name} {case} {text}\\n')",
]
ROUTES = [
    "list(ex.map({0}, cases, paths))",
    "[ex.submit({0}, *each).result() for each in zip(cases, paths)]",
    "[it.result() for it in [ex.submit({0}, *each) for each in zip(cases, paths)]]",
]
HEAD = """
import helper
RATE, cases, os.environ["LEVEL"] = {rate}, {cases!r}, "{level}"
paths = [f"data/{{case}}" for case in cases]
random.seed({seed})
@functools.cache
def remembered():
    return Path("settings").read_text()
def combine():
    return [(each, Path(each).read_text()) for each in sorted(glob.glob("out/*-?")) if "new" not in each]
os.makedirs("out", exist_ok=True)
if {clears}:
    Path("rows").write_text("header\\n")
"""
STAGE = """
def {name}(case, path):
    ran(case)
    name, text = "{name}", repr(({reads}))
    {write}
    return text
"""


class Scenario:
    def __init__(self, project, chance):
        self.project, self.chance = project, chance
        self.values = {"rate": 1, "cases": "abcd", "level": 1, "seed": 1, "clears": chance.random() < 0.3}
        self.stages = [self.new_stage() for _ in range(chance.randint(1, 2))]
        self.routes = [chance.choice(ROUTES) for _ in self.stages]
        self.workers = chance.randint(1, 2)
        self.project.write({f"data/{case}": case for case in CASES} | {"settings": "1", "extra/kept": ""})
        self.set_code("helper", "scale")
        self.set_code("plugin", "value")
        (project / "link").symlink_to("data/a")

    def new_stage(self):
        return {"reads": ", ".join(self.chance.sample(READS, 2)), "write": self.chance.choice(WRITES)}

    def set_code(self, module, function):
        self.project.write({f"{module}.py": f"def {function}(): return {self.chance.randint(1, 3)}"})

    def save(self):
        names = [f"stage{number}" for number in range(len(self.stages))]
        text = HEAD.format(**self.values)
        text += "".join(STAGE.format(name=name, **stage) for name, stage in zip(names, self.stages, strict=True))
        calls = [route.format(name) for name, route in zip(names, self.routes, strict=True)]
        lines = "".join(f"    print({each})\n" for each in [*calls, "ex.submit(combine).result()"])
        self.project.script(f"{text}with Executor() as ex:\n{lines}", max_workers=self.workers)

    def edit(self):
        chance, project = self.chance, self.project
        case, number, outputs = chance.choice(CASES[:4]), chance.randint(1, 3), sorted((project / "out").glob("*"))
        output = chance.choice(outputs) if outputs else project / "nothing"
        edits = [
            lambda: project.write({f"data/{case}": str(number)}),
            lambda: project.write({"settings": str(number)}),
            lambda: project.write({f"extra/{case}": ""}),
            lambda: (project / f"extra/{case}").unlink(missing_ok=True),
            lambda: ((project / "link").unlink(), (project / "link").symlink_to(f"data/{case}")),
            lambda: self.set_code("helper", "scale"),
            lambda: self.set_code("plugin", "value"),
            lambda: self.values.update({chance.choice(["rate", "level", "seed"]): number}),
            lambda: self.values.update(cases="".join(chance.sample(CASES, chance.randint(3, 6)))),
            lambda: chance.choice(self.stages).update(self.new_stage()),
            lambda: output.unlink(missing_ok=True),
            lambda: output.exists() and output.write_text("edited"),
            lambda: shutil.rmtree(project / "out", ignore_errors=True),
            lambda: (project / "rows").unlink(missing_ok=True),
        ]
        for each in chance.sample(edits, chance.randint(1, 3)):
            each()

    def kill(self):
        """Kill the script after some calls have begun. Its output ends once its workers have."""
        with self.project.start() as process:
            for _ in range(self.chance.randint(1, 5)):
                process.stdout.readline()
            process.send_signal(signal.SIGKILL)
            process.communicate()


def files(project):
    """A call that runs again appends again, so only the presence of a row counts."""
    rows = set((project / "rows").read_text().splitlines()) if (project / "rows").exists() else set()
    return {each.name: each.read_text() for each in (project / "out").glob("stage*")}, rows


def check(folder, options, seed, rounds):
    scenario = Scenario(project := Project(folder / "project", options), chance := random.Random(seed))
    for number in range(rounds):
        scenario.save()
        if chance.random() < 0.4:
            scenario.kill()
        fresh = Project(folder / f"fresh-{number}", options)
        shutil.copytree(project.folder, fresh.folder, symlinks=True, dirs_exist_ok=True)
        assert project.run().out == fresh.run(TASKSPRINT_RECORD="").out, f"round {number}"
        assert files(project) == files(fresh), f"round {number}"
        if number == rounds - 1 and not scenario.values["clears"]:
            assert project.run().ran == []
        scenario.edit()


def test_a_resumed_run_is_like_a_fresh_one(tmp_path):
    check(tmp_path, {}, 0, 2)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(*map(int, os.environ.get("RESUME_SEEDS", "1:11").split(":"))))
def test_many_resumed_runs_are_like_fresh_ones(tmp_path, request, seed):
    check(tmp_path, request.getfixturevalue("remote") if seed % 3 == 0 else {}, seed, 6)

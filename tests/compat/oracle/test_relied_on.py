"""Programs that rely on a behaviour which a later release has changed give the same results as on their own release.

The scripts in `relied_on/VERSION/` have a step for each changed default and each new refusal since that release. A step
begins with a line `## NAME`. If a line `# Differs: REASON` follows, its results must differ.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from tests.compat.oracle import cases
from tests.compat.oracle.outcomes import Version, differences
from tests.compat.releases import checkout

pytestmark = pytest.mark.slow
SCRIPTS = sorted((Path(__file__).parent / "relied_on").glob("*/*.sh"))
MACHINE = {"SLURM_CPUS_ON_NODE": "2", "TASKSPRINT_NO_FALLBACK_WARNING": "1"}  # For the daemons and the steps.


@pytest.mark.timeout(600)
@pytest.mark.parametrize("script", SCRIPTS, ids=lambda path: f"{path.parent.name}-{path.stem}")
@pytest.mark.warns
def test_a_program_gives_the_results_of_its_release(script, tmp_path_factory):
    release, steps = checkout(script.parent.name, tmp_path_factory.mktemp("release")), cases.of_script(script)

    def run(code, folder):
        with Version(folder, code, **MACHINE) as version:
            version.start_cluster()
            return version.outcomes(script.stem, steps, release)

    with ThreadPoolExecutor() as threads:
        old, new = threads.map(run, [release, None], map(tmp_path_factory.mktemp, ["old", "new"]))
    assert [name for name in old if old[name]["exit code"]] == [], "these steps fail on their own release"
    found = {name: lines for name in old if (lines := differences(old[name], new[name], name))}
    explained = {step.name for step in steps if step.script.startswith("# Differs: ")}
    assert found.keys() == explained, "\n".join(line for name in found.keys() - explained for line in found[name])

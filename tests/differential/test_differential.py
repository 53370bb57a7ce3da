import subprocess
import sys

import pytest
from tests.cluster.isolated import PROJECT, isolated_cluster
from tests.differential.comparison import differences, generate
from tests.differential.renaming import CASES


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with isolated_cluster(tmp_path_factory.mktemp("differential")) as cluster:
        yield cluster


@pytest.mark.slow  # The simulator compares generated programs with plain Python too.
@pytest.mark.parametrize("seed", [1, 2])
def test_a_generated_program_has_the_outcomes_of_a_process_pool(cluster, tmp_path, seed):
    assert differences(generate(seed, 20, is_large=False), tmp_path, cluster) == []


@pytest.mark.slow
@pytest.mark.parametrize("case", CASES)
def test_no_name_changes_a_result_or_causes_a_warning(case):
    command = [sys.executable, "-m", "tests.differential.renaming", case]
    done = subprocess.run(command, cwd=PROJECT, capture_output=True, text=True, check=False, timeout=280)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
def test_programs_of_several_modules_have_the_outcomes_of_fork_and_spawn():
    command = [sys.executable, "-m", "tests.differential.module_runs", "--from-seed", "2002", "--seeds", "8"]
    done = subprocess.run(command, cwd=PROJECT, capture_output=True, text=True, check=False, timeout=280)
    assert (done.returncode, "8 programs equal" in done.stdout) == (0, True), done.stdout + done.stderr

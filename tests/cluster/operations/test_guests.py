"""Guests run only in a sandbox, which keeps them from the daemon's account, unless `--sandbox none` is given."""

import shutil

import pytest
from tests.cli.by_hand import done_here
from tests.cluster.running import script
from tests.cluster.token_cluster import TokenCluster
from tests.private_index import PASSWORD, private_index
from tests.toy_packages import install, publish

from tasksprint.wire import token as tokens

pytestmark = pytest.mark.integration


@pytest.mark.slow
def test_the_printed_login_works_and_another_submitter_is_refused(tmp_path):
    (tmp_path / "text").write_text("b a b\n")

    def count_words(user, token):
        environment = {"TASKSPRINT_HOME": str(tmp_path / user)}
        assert done_here("login", token, folder=tmp_path, environment=environment).returncode == 0
        done = done_here(
            "submit", "wordcount", "text", "--output", user + "-out", folder=tmp_path, environment=environment
        )
        return done.stdout + done.stderr

    with TokenCluster(tmp_path) as cluster:
        cluster.environment |= {"PATH": str(tmp_path), "TASKSPRINT_SANDBOX": ""}
        cluster.coordinator("a")
        _, owners = (cluster.processes["a"].stdout.readline().split()[-1] for _ in range(2))
        cluster.start("client", "client", "--slots", "1", "--listen", "127.0.0.1:0")
        bobs = cluster.command("token", "--role", "submitter", "--user", "bob").strip()
        assert "3 words" in count_words("owner", owners)
        assert "bob cannot run a job here: the clients of this cluster have no working" in count_words("bob", bobs)
        cluster.start("other", "client", "--data-dir", "other", "--listen", "127.0.0.1:0", "--sandbox", "none")
        assert "the coordinators of this cluster have no working sandbox" in count_words("bob", bobs)
        assert not any("warning" in cluster.log(name).read_text().lower() for name in ("a", "client"))
        cluster.start("a", "coordinator", "--data-dir", "a", "--sandbox", "none")
        assert "3 words" in count_words("bob", bobs)
        assert "is revoked" in cluster.run("token", "revoke", tokens.read(owners).claims.id).stderr


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("bwrap"), reason="needs bubblewrap")
def test_each_worker_that_replaces_another_in_a_sandbox_has_a_new_process_id(tmp_path):
    text = """
        import os, tasksprint
        with tasksprint.Pool(1, maxtasksperchild=1, address="login") as pool:
            print(len(set(pool.starmap(os.getpid, [()] * 4, chunksize=1))))
    """
    with TokenCluster(tmp_path) as cluster:
        cluster.environment["TASKSPRINT_SANDBOX"] = ""
        cluster.coordinator("a")
        cluster.start("client", "client", "--slots", "1", "--listen", "127.0.0.1:0")
        (tmp_path / "project").mkdir()
        assert (
            script(tmp_path / "project", text, TASKSPRINT_HOME=cluster.environment["TASKSPRINT_HOME"]).stdout == "4\n"
        )


LOOK = """
import os, pathlib, sys

def look(marker):
    pathlib.Path.home().joinpath(marker).touch()
    return pathlib.Path.home().joinpath(".note").exists(), "dummy-password" in str(os.environ)
"""
CALLS = f"""{LOOK}
def work(marker):
    import named, sent
    pathlib.Path("output").write_text(pathlib.Path("input").read_text() + named.VERSION + sent.VERSION)
    return look(marker)

if __name__ == "__main__":
    import tasksprint
    sys.path.append(os.path.abspath("../site-packages"))
    with tasksprint.Executor("login", requirements=["named"]) as ex:
        print(*ex.submit(work, sys.argv[1]).result(), pathlib.Path("output").read_text())
"""
SCHEDULER = f"""{LOOK}
import tasksprint

class Looking(tasksprint.Scheduler):
    def init(self, args):
        self.finish(look("of-scheduler"))
"""


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("bwrap"), reason="needs bubblewrap")
def test_a_guests_programs_work_without_the_home_and_the_passwords_of_the_daemons(tmp_path):
    for name in ("account", "temporary", "project"):
        (tmp_path / name).mkdir()
    (tmp_path / "account" / ".note").touch()
    (project := tmp_path / "project").joinpath("input").write_text("b a b ")
    (project / "scheduler.py").write_text(SCHEDULER)
    publish(tmp_path / "wheels", "named", "1")
    install(tmp_path / "site-packages", "sent", "2")
    with private_index(tmp_path / "wheels") as port, TokenCluster(tmp_path) as cluster:
        cluster.environment |= {
            "TASKSPRINT_SANDBOX": "", "HOME": str(tmp_path / "account"), "TMPDIR": str(tmp_path / "temporary"),
            "PIP_INDEX_URL": f"http://ann:{PASSWORD}@127.0.0.1:{port}/simple", "PIP_CONFIG_FILE": "/dev/null",
        }  # fmt: skip
        cluster.coordinator("a")
        cluster.start("client", "client", "--slots", "1", "--listen", "127.0.0.1:0")
        bob = {"TASKSPRINT_HOME": str(tmp_path / "bob")}

        def command(*words):
            done = done_here(*words, folder=project, environment=bob)
            assert done.returncode == 0, done.stderr
            return done.stdout + done.stderr

        command("login", cluster.command("token", "--role", "submitter", "--user", "bob").strip())
        assert script(project, CALLS, "of-guest", **bob).stdout == "False False b a b 12\n"
        assert "3 words" in command("submit", "wordcount", "input", "--output", "counts")
        assert "a\t1" in "".join(each.read_text() for each in (project / "counts").iterdir())
        programs = ["--scheduler", "@python -m tasksprint.sdk scheduler.py scheduler", "--node", "true"]
        assert "[false, false]" in command("submit", "--files", ".", *programs)
        owners = script(project, CALLS, "of-owner", TASKSPRINT_HOME=cluster.environment["TASKSPRINT_HOME"])
        assert owners.stdout == "True True b a b 12\n"
    assert [each.name for each in (tmp_path / "account").glob("of-*")] == ["of-owner"]


TEMPORARY = """
import os, pathlib, tempfile, tasksprint

def work(folder):
    os.makedirs(folder, exist_ok=True)
    pathlib.Path(folder, "part").write_text("1")

if __name__ == "__main__":
    with tasksprint.Executor("login") as ex, tempfile.TemporaryDirectory() as folder:
        print(ex.submit(os.path.expandvars, "/scratch/$USER/out").result())
        print(ex.submit(work, folder).result(), os.listdir(folder))
    with tempfile.TemporaryDirectory() as folder, tasksprint.Executor("login", outputs=[folder]) as ex:
        print(ex.submit(work, folder).result(), os.listdir(folder))
"""


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("bwrap"), reason="needs bubblewrap")
def test_a_guests_call_has_a_login_and_loses_no_file_in_the_scripts_temporary_directory(tmp_path):
    (project := tmp_path / "project").mkdir()
    with TokenCluster(tmp_path) as cluster:
        cluster.environment |= {"TASKSPRINT_SANDBOX": "", "USER": "account"}
        cluster.coordinator("a")
        cluster.start("client", "client", "--slots", "1", "--listen", "127.0.0.1:0")
        token = cluster.command("token", "--role", "submitter", "--user", "bob").strip()
        bob = {"TASKSPRINT_HOME": str(tmp_path / "bob")}
        assert done_here("login", token, folder=project, environment=bob).returncode == 0
        assert script(project, TEMPORARY, **bob).stdout == "/scratch/account/out\n" + "None ['part']\n" * 2

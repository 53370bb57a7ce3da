"""A command line asks for a variable exactly if its output depends on it. The shell is the oracle."""

import os
import subprocess
import sys

import pytest

from tasksprint.worker.command_lines import names_in_line, names_in_words

ASKING = [
    "echo $N", "echo ${N:-1}", 'echo "it\'s $N\'s"', "echo a${#N}", "echo $((N + 1))", "echo `echo $N`", "echo a#$N",
    'echo "$(echo "$N")"', "N=${N:-1}; echo $N", "echo $N; N=1", "echo N=1 $N", "sh -c 'echo $N'", "printenv N",
    "echo a | xargs sh -ec 'echo $N'", "cat <<END\nit's $N\nEND", "# it's a comment\necho $N", 'echo "$N"x',
    "awk -v n=$N 'BEGIN {print n}'", "awk 'BEGIN {print ENVIRON[\"N\"]}'", "echo ${M:-$N}", "echo '$N' $N",
]  # fmt: skip
NOT_ASKING = [
    "echo N", "echo '$N'", r"echo \$N", r'echo "\$N"', "echo $N2 $NN", "echo a # $N", "N=1; echo $N",
    "export N=1 && echo $N", "for N in 1 2; do echo $N; done", "echo 1 | while read -r M N; do echo $N; done",
    "echo a b | awk -v N=2 '{print $N}'", "echo \"$(echo a b | awk -v N=2 '{print $N}')\"", "unset N; echo $N",
    "N=1 sh -c 'echo $N'", "env N=1 sh -c 'echo $N'", "cat <<'END'\n$N\nEND", "echo sh -c 'echo $N'",
    "echo 'ENVIRON[\"N\"]'", "echo 'open", "N=1; cat <<END\n$N\nEND", "echo aN | sed 's/N$/b/'", "",
]  # fmt: skip


def depends_on_it(words):
    environments = ({"PATH": os.environ["PATH"], **more} for more in ({}, {"N": "77"}))
    return len({subprocess.run(words, env=each, capture_output=True).stdout for each in environments}) == 2


@pytest.mark.parametrize("line", ASKING + NOT_ASKING)
def test_a_line_of_the_shell(line):
    assert ("N" in names_in_line(line)) == depends_on_it(["sh", "-c", line]) == (line in ASKING)


@pytest.mark.parametrize(
    "words",
    [
        ["echo", "$N"],
        ["/bin/sh", "-c", "echo $N"],
        ["sh", "-c", "echo $0", "$N"],
        ["awk", "BEGIN {print $N}"],
        [sys.executable, "-Sc", "import os; print(os.environ.get('N'))"],
    ],
)
def test_a_list_of_arguments(words):
    assert ("N" in names_in_words(words)) == depends_on_it(words)

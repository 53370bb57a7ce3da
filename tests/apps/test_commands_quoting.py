"""An argument is never interpreted as shell syntax, wherever its placeholder is. Real shells check this."""

import random
import shutil
import subprocess

import pytest

from tasksprint.apps.commands.placeholders import Syntax, Values
from tasksprint.apps.commands.quoting import BadArgument, leaves_background, quote, split
from tasksprint.apps.commands.template import Template

SHELLS = [name for name in ("bash", "dash") if shutil.which(name)]
FRAGMENTS = [
    *"'\"\\`$ \t\n;&|<>(){}*?#!~=a",
    "$(touch ran)",
    "`touch ran`",
    "; touch ran;",
    "$HOME",
    "EOF",
    "é",
    "\udce9",
]
PRINT_THE_ARGUMENT = [  # Each of these templates prints its argument in angle brackets.
    "printf '<%s>' {}",
    'printf %s "<{}>"',
    "printf %s '<{}>'",
    "printf %s \\<''{}\"\"\\>",
    'v={}; printf %s "<$v>"',
    ': "it\'s" \\" $$; printf %s "<{}>"',
    'printf %s "$(printf %s "<{}>")"',
    "printf %s \"$(printf '<%s>' {})\"",
    "printf %s \"$( (case a in a) printf '<%s>' {};; esac) )\"",
    "printf %s \"$(case a in a) printf '<%s>' {};; esac)\"",
    'printf %s "$(: case)<{}>"',
    "v=`printf '<%s>' {}`; printf %s \"$v\"",
    "printf %s \"`printf %s '<{}>'`\"",
    'printf %s "${unset:-<}{}>"',
    'printf %s "<{}>" # it\'s {}',
    "# it's a comment\nprintf '<%s>' {}",
    ": <<EOF\nit's\nEOF\nprintf '<%s>' {}",
    ": $((1 << 2)) $(( $(printf %s {} | wc -c) + 1 )); printf '<%s>' {}",
    "sh -c \"printf '<%s>' {}\"",
    "sh -c 'printf %s \"<{}>\"'",
    "env A=1 /bin/sh -ec 'printf \"<%s>\" '{}",
    'sh -c \'sh -c "printf \\"<%s>\\" {}"\'',
    'sh -c \'printf %s "<$1>"\' name "{}"',
    "eval \"printf '<%s>' {}\"",
]


def arguments(seed, fragments=FRAGMENTS):
    rng = random.Random(seed)
    return ["", "a", *fragments, *("".join(rng.choices(fragments, k=rng.randint(2, 6))) for _ in range(12))]


def commands(words, values, **how):
    template = Template(words, Syntax({}, {}), **how)
    return [template.command(Values([value], 1, 1)) for value in values]


def printed(shell, lines, folder):
    done = subprocess.run([shell, "-c", "\n".join(lines)], cwd=folder, capture_output=True, check=False)
    assert not done.stderr and not list(folder.iterdir())
    return done.stdout.decode(errors="surrogateescape")


@pytest.mark.slow
@pytest.mark.parametrize("shell", SHELLS)
@pytest.mark.parametrize("template", PRINT_THE_ARGUMENT)
def test_the_command_gets_the_argument_unchanged(shell, template, tmp_path):
    values = arguments(template)
    assert printed(shell, commands([template], values), tmp_path) == "".join(f"<{value}>" for value in values)


@pytest.mark.parametrize("words", [["printf", "%s", "<{}>"], ["sh", "-c", "printf '<%s>' {}"]])
def test_the_argument_is_unchanged_with_the_quote_option(words, tmp_path):
    values = arguments(0)
    assert printed("sh", commands(words, values, quoted=True), tmp_path) == "".join(f"<{value}>" for value in values)


@pytest.mark.parametrize("template", ["cat <<EOF\n<{}>\nEOF", "cat <<-'EOF'\n\t<{}>\n\tEOF", "printf %s $'<{}>\\n'"])
def test_the_argument_is_unchanged_in_here_documents_and_dollar_quotes(template, tmp_path):
    values = arguments(0, [each for each in FRAGMENTS if each not in ("\n", "EOF")])
    assert printed("bash", commands([template], values), tmp_path) == "".join(f"<{value}>\n" for value in values)


def test_repeated_words_are_quoted_for_where_they_end_up(tmp_path):
    template = Template(['printf %s "<{}>"'], Syntax({}, {}, repeats_words=True))
    values = arguments(0)
    assert printed("sh", [template.command(Values(values, 1, 1))], tmp_path) == "".join(f"<{each}>" for each in values)


@pytest.mark.parametrize(
    "template", ["echo $(({}))", "(({} > 1))", 'echo "${v:-{}}"', "echo \\{}", 'echo "${}"', "cat <<E\n{}\nE"]
)
def test_where_no_quoting_works_only_harmless_arguments_are_accepted(template):
    assert commands([template], ["12"]) == [template.replace("{}", "12")]
    with pytest.raises(BadArgument, match="assign it to a variable"):
        commands([template], ["a\n$(b)"])


def test_a_placeholder_as_first_word_may_add_options_but_no_shell_syntax():
    assert commands(["{} x"], ["ls -l", "a; b"]) == ["ls -l x", "'a; b' x"]


def test_background_processes_are_noticed():
    assert leaves_background("a & b") and leaves_background("(a >/dev/null 2>&1 &)")
    assert not any(map(leaves_background, ["a & wait", "a && b 2>&1 &>c |& d", "curl 'x?a&b' \\&"]))


def test_splitting_undoes_quoting():
    values = arguments(1)
    assert split(" ".join(map(quote, values))) == values

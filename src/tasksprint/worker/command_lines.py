"""Finds the environment variables that a command line asks for, without running it.

A shell expands `$NAME` outside single quotes and comments, unless the line has assigned that name. See "Shell Command
Language" in POSIX.1-2024. What a program or a script's file reads by itself cannot be seen.
"""

import os
import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import pairwise

SHELLS = frozenset(["sh", "ash", "bash", "dash", "ksh", "zsh"])
# These run another command with the same variables, unlike `ssh`, `docker` or `sudo`.
WRAPPERS = frozenset(["do", "else", "env", "exec", "find", "nice", "nohup", "then", "time", "timeout", "xargs"])
_BEFORE_ASSIGNMENT = ("do", "then", "else", "{", "declare", "export", "local", "readonly", "typeset")
_NAME = r"[A-Za-z_]\w*"
_SINGLE, _DOUBLE = r"'[^']*'", r'"(?:\\.|\$\([^()]*\)|[^"\\])*+"'
_TOKEN = re.compile(
    rf"#[^\n]*|(?P<word>(?:{_SINGLE}|{_DOUBLE}|\\.|\$\(\([^()]*\)\)|[^\s;&|()`\\])+)|(?P<end>[;&|()`\n])", re.DOTALL
)
_QUOTING = re.compile(rf"\\.|{_SINGLE}|{_DOUBLE}", re.DOTALL)
_HERE_DOCUMENT = re.compile(r"""(?<!<)<<-?\s*(['"\\]?)(\w+)['"]?([^\n]*\n)(.*?)^\t*\2$""", re.DOTALL | re.MULTILINE)
_EXPANSION = re.compile(rf"\\.|\$\$|\$(?:\{{[#!]?)?({_NAME})|\$\(\(([^()]*)\)\)|\$\(([^()]*)\)", re.DOTALL)
# A lookup in a program that is part of the line: one in awk, Python, R, Ruby, Perl or JavaScript.
_LOOKUP = re.compile(
    rf"""(?:\b(?:ENVIRON|ENV|environ|environ\.get|getenv)[\[({{]\\?['"]|\$ENV\{{|\bprocess\.env\.)({_NAME})"""
)


def names_in_line(line: str) -> list[str]:
    """Return the variables that a shell's command line asks for."""
    found, assigned, words = list[str](), set[str](), list[str]()
    for token in _TOKEN.finditer(_HERE_DOCUMENT.sub(_as_word, line) + "\n"):
        if word := token["word"]:
            found += (name for name in _expanded(_QUOTING.sub(_unquoted, word)) if name not in assigned)
            assigned.update(_assigned(word, words))
            words.append(word)
        elif token["end"]:
            with suppress(ValueError):  # The shell reports an open quote.
                found += (name for name in names_in_words(shlex.split(" ".join(words))) if name not in assigned)
            words = []
    return found


def names_in_words(words: Sequence[str]) -> list[str]:
    """Return the variables that a program with these arguments asks for. No shell expands them."""
    programs = [os.path.basename(each) for each in words if not re.match(rf"{_NAME}=", each)]
    if not programs:
        return []
    found = list(words[1:]) if programs[0] == "printenv" else []
    if programs[0] in SHELLS | WRAPPERS:
        found += (name for line in _shell_lines(words) for name in names_in_line(line))
    if re.fullmatch(r"[gmn]?awk|python[\d.t]*|Rscript|ruby|perl|node", programs[0]):
        found += (name for each in words for name in _LOOKUP.findall(each))
    given = {each.partition("=")[0] for each in words if "=" in each}
    return [name for name in found if name not in given]


def _shell_lines(words: Sequence[str]) -> Iterator[str]:
    """Yield the operand of `-c`, as in `xargs bash -ec LINE`."""
    has_shell = False
    for word, following in pairwise(words):
        has_shell |= os.path.basename(word) in SHELLS
        if has_shell and re.fullmatch(r"-[a-z]*c[a-z]*", word):
            yield following
            return


def _as_word(document: re.Match[str]) -> str:
    """Replace a here-document by what the shell expands in it, which is nothing if its delimiter is quoted."""
    quote, _, rest, text = document.groups()
    return " ".join(["", *(f"${name}" for name in _expanded("" if quote else text)), rest])


def _unquoted(quoted: re.Match[str]) -> str:
    return f" {quoted[0][1:-1]} " if quoted[0].startswith('"') else " "


def _expanded(text: str) -> Iterator[str]:
    """Yield the names in a text in which single quotes have no meaning."""
    for name, arithmetic, command in _EXPANSION.findall(text):
        yield from [name] if name else names_in_line(command) if command else re.findall(rf"\b{_NAME}", arithmetic)


def _assigned(word: str, before: Sequence[str]) -> list[str]:
    """Return the variable that a word of a command assigns, if there is one."""
    if match := re.match(rf"({_NAME})=", word):
        is_start = all(each in _BEFORE_ASSIGNMENT or "=" in each or each.startswith("-") for each in before)
        return [match[1]] if is_start else []
    return [word] if before[-1:] == ["for"] or "read" in before or "unset" in before else []

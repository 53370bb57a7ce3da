"""Does the work of `env NAME=VALUE ... PROGRAM` without the values on a command line. See `command_variables`.

Its arguments are the names of the *carriers*, separated by commas, and then the program with its arguments. A carrier
is an environment variable whose value is `NAME=VALUE`, or only a name that is to be unset. This file runs as a
standalone script and imports only a few standard modules, so that it starts quickly.
"""

import os
import signal
import sys


def run(carriers: list[str], command: list[str]) -> None:
    for assignment in [os.environ.pop(each) for each in carriers]:
        name, sign, value = assignment.partition("=")
        if sign:
            os.environ[name] = value
        else:
            os.environ.pop(name, None)
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores these, and the program would inherit that.
        signal.signal(number, signal.SIG_DFL)
    try:
        os.execvp(command[0], command)
    except OSError:  # The shell runs a script without `#!`, as `env` does, or else reports the error.
        os.execv("/bin/sh", ["sh", "-c", 'exec "$@"', "tasksprint", *command])


if __name__ == "__main__":
    run(sys.argv[1].split(","), sys.argv[2:])

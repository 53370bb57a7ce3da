"""Shell commands as tasks, for `tasksprint map`.

`placeholders` finds `{}` and its variants in a text, `quoting` escapes an argument for the position of its placeholder,
and `template` combines the two into command lines. `request` encodes a command for `node`, the node program, which runs
it with `spawn` and, on a cluster, in a directory that it prepares. The calling process decides what runs next, so
there is no scheduler here.

A command that needs no shell is run without one. The shell never interprets an argument. A command's output is returned
byte for byte, or the task fails.
"""

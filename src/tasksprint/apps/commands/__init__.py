"""Shell commands as tasks: what `tasksprint map` runs.

`placeholders` finds `{}` and its relatives in a text, `quoting` makes an argument safe where its placeholder stands,
and `template` combines the two into command lines.  `request` is how a command travels to `node`, the node program,
which runs it with `spawn` and, on a cluster, in a directory prepared by `folders`.  The calling process decides what
runs next, so there is no scheduler here.

Promises: a command that needs no shell gets none; the shell never interprets an argument; a command's output comes
back byte for byte, or the task fails.
"""

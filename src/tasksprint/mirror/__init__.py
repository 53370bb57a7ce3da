"""The mirror, which is `Executor(state="mirror")`: it gives workers the state that they would have under `fork`.

docs/globals.md has the rules. In short, the script's value wins. If copies are not enough, a worker imports a guarded
script when it starts. Where it still knows of a difference (`differences`), the call raises before it runs.

**Add no rule for a new case.** No number of rules makes the mirror exact. A case that it gets wrong becomes a reason
for that import or that error, and otherwise needs an initializer or `state="spawn"`.

Nothing else imports this package, and TaskSprint runs without it. `sender` and `receiver` are its two entry points,
which are loaded by name. Each subpackage implements one idea, for both the script and the worker:

- `copies` sends the script's globals.
- `modules` compares the user's modules with the script's, and sets what differs.
- `imports` repeats the script's imports in their order, protects the files meanwhile, and compares libraries.
- `script_import` imports the script in a worker, for what cannot be copied.
- `connections` compares the settings of connections to databases, for `modules` and `script_import`.
- `databases_in_memory` finds the SQLite databases that no pickle shows, for the same two.
- `reading` reads the script's code for all of these.

A call carries a *table* with a definition and a version for each global that it can reach, and the changes to modules
since the *snapshot*, which is part of the context. Both formats are stored with calls, and must stay readable.
`legacy.worker.mirror_0_6` has what only the calls of earlier releases need.

Each module's docstring states its limits. A change that is *not seen* does not reach the workers, and causes no error.

An import raises instead of destroying a file (`imports.protected_files`). In a copy of the script's directory, whatever
it still overwrites is restored (`trees.call_directory`). The mirror does not fork the script, because clusters, resumed
Executors and `replay` need copies anyway.
"""

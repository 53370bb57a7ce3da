"""Generated programs for an Executor, which compare every outcome with that of plain Python.

`generator` runs in the simulator, and chooses the kinds of work for a seed. The other modules run in the script's
process. `program` draws a sequence of steps, and each kind of work has a module with its steps.

To add a step, write a function that takes a `Program`, and decorate it with `@step`. It submits work, and calls
`program.expect` or `program.later` with what must come of it. To add a kind, also list its module in `generator.KINDS`.
"""

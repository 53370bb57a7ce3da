"""Decides what the user's code may do, without running it: what it imports, calls and assigns, and in which object.

`pickling.effects` turns bytecode into effects.

In the script, start at `script_code`. Both sides use `resolved_paths`.
"""

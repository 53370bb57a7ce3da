"""Reproduces the caller's script, modules, files and packages in the worker. `executor.caller_code` captures them."""

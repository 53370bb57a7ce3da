"""Programs and data of every release keep working.

`golden/VERSION/` holds what each release wrote.  `python -m tests.compat.record VERSION` writes it, once per release.
"""

"""Ranges, which run several items of a `map` in one task, and the journals that record their progress."""

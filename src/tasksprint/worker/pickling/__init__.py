"""Pickling and loading of calls and outcomes. The caller uses the same modules, so both sides agree on the format."""

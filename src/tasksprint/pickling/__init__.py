"""Pickling and loading of calls and outcomes. The script and its workers share it, so they agree on the format."""

"""Runs ordinary calls as tasks."""

FETCHES = 64  # The maximum number of concurrent result fetches. Each needs a request to the leader and an open file.

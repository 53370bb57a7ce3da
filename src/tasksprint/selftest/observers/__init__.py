"""Helpers of the checkers: why a run stalls, slow snapshots, and the text of a failure."""

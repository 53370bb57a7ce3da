"""Bugs that are added on purpose (planted), to show that the simulator's checkers can find real bugs."""

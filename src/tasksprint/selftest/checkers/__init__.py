"""The invariants that must hold throughout every simulated run, one checker per file.

A checker only observes. It changes no state and draws no random numbers, so adding one does not change a run.
"""

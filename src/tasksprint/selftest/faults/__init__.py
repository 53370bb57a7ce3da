"""The faults that only the self-test injects. The others are in `sim.faults`.

Some runs cut a script off from a client while they exchange *letters*, the calls that go through an actor's handle. The
generated scripts check that each letter takes effect once.
"""

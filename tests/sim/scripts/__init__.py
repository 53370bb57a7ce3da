"""Tests of what a script sees when machines fail, in virtual time. `conftest.py` has the fixture that they use."""

"""Fuzz tests: for any input, a decoder must return a value or raise an exception that its caller expects.

Input that a decoder accepts must also survive the next step, such as being applied and saved in a snapshot.

`make fuzz` decodes millions of mutations of valid messages, lines, records and snapshots, and reports the decoders'
line coverage. `test_decoders.py` runs a short version as part of the test suite.
"""

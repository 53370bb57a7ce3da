"""Reads input files as Arrow tables, for `map_table`. The modules of this package need pyarrow.

All tables of an input have one schema, which the submitter settles (`settling`). They hold exactly the rows that the
row reader gives: pyarrow's faster parsers get only text on which they agree with it (`parsing`), and the row reader
takes over at the first irregularity (`reading`).

Irregular rows slow a task to the speed of `map`, as do JSON arrays, MessagePack, `--quoting backslash` and CR line
ends.
"""

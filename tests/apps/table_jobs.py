"""What the tests of jobs on Arrow tables share."""

import ast
import io
import re

import pytest

pyarrow = pytest.importorskip("pyarrow")
parquet = pytest.importorskip("pyarrow.parquet")

SAME = "def map_table(table):\n    return table\n"


def load_compiled_modules():
    """Compiled modules, also those of pandas, cannot be imported once the simulator has replaced `datetime`."""
    for name in ("csv", "json", "acero"):
        pytest.importorskip(f"pyarrow.{name}")
    pyarrow.array([1])


def unchanged(table):
    return table


def table_in(files):
    """Return the content of Parquet files, which must have one schema."""
    return pyarrow.concat_tables(parquet.ParquetFile(io.BytesIO(data)).read() for data in files)


def advised_columns(message):
    found = re.search(r"write columns=(\{.*?\})(?:$|[., ]|\n)", message)
    assert found, message
    return ast.literal_eval(found[1])

"""MapReduce with damaged input, too much of it, and machines that fail: the right answer, or none."""
# ruff: noqa: F811

import pytest
from tests.apps.test_mapreduce import WORDS, failure, lines_of, run  # noqa: F401

ITEMS = "def map(item):\n    yield str(item), None\n"


def test_zstd_is_read_to_the_end_of_its_last_frame(run, tmp_path):
    compress = pytest.importorskip("zstandard").compress
    whole = compress(b"n\n") + compress(b"".join(b"%d\n" % number for number in range(9_999)))
    path = tmp_path / "x.zst"
    for content in (whole[:-9], b"no zstd"):
        path.write_bytes(content)
        assert "x.zst is damaged behind byte" in failure(run, ITEMS, path)
    path.write_bytes(whole)
    assert run(ITEMS, path)[0]["records"] == 10_000
    assert run(ITEMS, path, input_format="csv")[0]["records"] == 9_999


def test_the_first_line_of_csv_is_checked_like_the_others(run, tmp_path):
    (tmp_path / "x.csv.gz").write_text("no gzip")
    assert "x.csv.gz is damaged behind byte 0" in failure(run, ITEMS, tmp_path / "x.csv.gz")
    (tmp_path / "x.csv").write_text("a," * (1 << 20))
    assert "x.csv: the line at byte 0 has more than" in failure(run, ITEMS, tmp_path / "x.csv", memory_mib=1)

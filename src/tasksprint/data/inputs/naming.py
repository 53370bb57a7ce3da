"""Infer a file's format from its name. This module does no I/O, because schedulers use it too."""

from __future__ import annotations

COMPRESSIONS = (".gz", ".bz2", ".xz", ".zst")
OTHER_COMPRESSIONS = (".gzip", ".bgz", ".bzip2", ".lzma", ".zstd", ".zip")
FORMATS = {".jsonl": "jsonl", ".ndjson": "jsonl", ".csv": "csv", ".msgpack": "msgpack", ".parquet": "parquet"}
TABLE_TEXT_FORMATS = ("csv", "tsv")
TEXT_FORMATS = ("lines", "jsonl", *TABLE_TEXT_FORMATS)  # The formats that can be split at line ends.


def without_query(name: str) -> str:
    """Strip the query and fragment from an HTTP URL. Return any other name unchanged."""
    return name.partition("#")[0].partition("?")[0] if is_http(name) else name


def is_http(name: str) -> bool:
    return name[:8].lower().startswith(("http://", "https://"))


def plain_name(name: str) -> str:
    """Return the name in lower case, without a query and without the suffix of a compression."""
    name = without_query(name).lower()
    return name[: name.rindex(".")] if name.endswith(COMPRESSIONS + OTHER_COMPRESSIONS) else name


def format_of(name: str) -> str:
    """Return the format that the name's suffix stands for, or "lines". A suffix in `COMPRESSIONS` is removed first."""
    name = name.lower()
    for suffix in COMPRESSIONS:
        name = name.removesuffix(suffix)
    return next((form for suffix, form in FORMATS.items() if name.endswith(suffix)), "lines")

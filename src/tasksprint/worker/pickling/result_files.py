"""Writes the large pieces of a call's result to files."""

from __future__ import annotations

from tasksprint.sdk import inheritance
from tasksprint.sdk.files import BESIDE, File, SummedFile
from tasksprint.sdk.task_context import TaskContext
from tasksprint.worker.pickling import blobs


def write(task: TaskContext, name: str, kind: str, pickled: bytes, buffers: blobs.Buffers) -> File:
    """Write a blob as the piece `name`. On a temporary local cluster, the client then need not read the file."""
    is_temporary = inheritance.is_temporary(task.folder_path)
    is_beside = is_temporary and name == "value"
    with task.using_disk("write the result"):
        try:
            blobs.write_file(task.folder_path + BESIDE if is_beside else task.folder() / name, kind, pickled, buffers)
        except FileNotFoundError:  # The parent of the job's task directories is created with the first of them.
            is_beside = False
            blobs.write_file(task.folder() / name, kind, pickled, buffers)
    if not is_temporary:
        return File(name)
    return SummedFile(BESIDE if is_beside else name, blobs.file_checksum(blobs.file_parts(kind, pickled, buffers)))

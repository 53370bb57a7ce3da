"""Brings the files that calls have written to the script, and explains the failures that concern files."""

from __future__ import annotations

import asyncio
import io
import json
import logging
from binascii import a2b_base64
from pathlib import Path

from tasksprint.executor.files.delivery import Delivery, Staged
from tasksprint.executor.files.missing import MissingFiles
from tasksprint.executor.runtime.job import ExecutorJob
from tasksprint.submitter.caller_job import End
from tasksprint.submitter.errors import NoSuchPiece
from tasksprint.wire.results import Piece
from tasksprint.worker.outputs.plan import FILES, WROTE

FAILURES_KEPT = 100
NOT_WANTED = (
    "%s and perhaps others have written files for outputs=, which this Executor lacks: "
    "pass the outputs of the script that submitted them to get the files"
)
_logger = logging.getLogger("tasksprint")


class ReturnedFiles:
    """Belongs to the session's thread."""

    def __init__(self, job: ExecutorJob) -> None:
        self._job, settings = job, job.settings
        self._delivery = Delivery(settings.outputs) if settings.outputs else None
        self._missing = MissingFiles(settings.files, settings.outputs) if settings.may_lack_files else None
        # The first failures that a process pool would not have had, each with its description.
        self._failures: list[tuple[BaseException, str]] = []
        self._has_warned = False

    def are_in(self, end: End, call: object) -> bool:
        """Return whether the result of a task may have files for this script. That of a quorum does not tell."""
        has_files = end.values.get(WROTE) == b"true"
        if has_files and self._delivery is None and not self._has_warned:
            self._has_warned = True
            _logger.warning(NOT_WANTED, call)
        return self._delivery is not None and (has_files or not end.values)

    async def fetch(self, end: End, *, with_value: bool) -> tuple[Staged, Piece | None]:
        """Stage a task's files, and return them with the piece of its value. Raises ClusterError or OSError.

        Both come from one attempt, even if the result is recomputed meanwhile, because the value may name the files.
        """
        results, keys = self._job.calls.results, ["value"] if with_value else []
        try:
            pieces = await results.of_one_attempt(end, [FILES, *keys])
        except NoSuchPiece:
            return Staged([]), (await results.of_one_attempt(end, keys)).get("value")
        piece = pieces[FILES]
        if piece.path is not None and piece.is_file:
            return await asyncio.to_thread(self._stage_file, piece.path), pieces.get("value")
        return self.stage(piece.read() if piece.is_file else a2b_base64(json.loads(piece.read()))), pieces.get("value")

    def stage(self, archive: bytes) -> Staged:
        assert self._delivery is not None
        return self._delivery.stage(io.BytesIO(archive))

    def _stage_file(self, path: Path) -> Staged:
        assert self._delivery is not None
        with open(path, "rb") as stream:
            path.unlink()
            return self._delivery.stage(stream)

    def commit(self, staged: Staged, call: object) -> Exception | None:
        """Deliver a call's files. Return the exception for its future if that fails."""
        assert self._delivery is not None
        if (error := self._delivery.commit(staged, str(call))) is not None:
            self.record(error, str(error))
        return error

    def discard(self, staged: Staged | None) -> None:
        if staged is not None and self._delivery is not None:
            self._delivery.discard(staged)

    def explain(self, error: BaseException, call: object) -> None:
        """Add a note to a call's exception if the call has missed a file that the script's machine has."""
        if self._missing is not None and (advice := self._missing.advice(error)):
            if advice not in getattr(error, "__notes__", ()):
                BaseException.add_note(error, advice)
            self.record(error, f"{call} raised {type(error).__name__}, because {advice}")

    def close(self) -> None:
        """Remove the staged files, and warn of the failures that concern files unless the script has seen one."""
        if self._delivery is not None:
            self._delivery.close()
        failures, self._failures = self._failures, []
        if failures and all(error.__traceback__ is None for error, _ in failures):  # None has been raised.
            _logger.warning("calls have failed: %s", failures[0][1])

    def record(self, error: BaseException, description: str) -> None:
        """Remember a failure that `close` may have to warn of. Any thread may call this."""
        if len(self._failures) < FAILURES_KEPT:
            self._failures.append((error, description))

"""Uploads that the script has dropped are kept within a limit, so that lost results can be recomputed."""

from tasksprint.executor.runtime.stored_data import KEPT_BYTES, KEPT_UPLOADS, SpareUploads


def test_the_oldest_uploads_are_released_when_the_total_is_too_large():
    spare = SpareUploads()
    assert [spare.add(task, KEPT_BYTES // 3) for task in (1, 2, 3, 4)] == [[], [], [], [1]]
    assert spare.add(5, KEPT_BYTES) == [2, 3, 4]


def test_the_number_of_uploads_is_limited():
    spare = SpareUploads()
    assert [old for task in range(1, KEPT_UPLOADS + 3) for old in spare.add(task, 1)] == [1, 2]


def test_an_upload_that_is_too_large_or_in_the_log_is_released_without_displacing_others():
    spare = SpareUploads()
    assert [spare.add(1, 10), spare.add(2, KEPT_BYTES + 1), spare.add(3, 0)] == [[], [2], [3]]

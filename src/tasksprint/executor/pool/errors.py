"""Convert the exceptions of an Executor's calls into those that `multiprocessing.Pool` raises."""

import multiprocessing
import multiprocessing.pool
from pickle import PicklingError
from typing import Any

from tasksprint.basics import refusals
from tasksprint.basics.exception_attributes import attributes_of
from tasksprint.executor.outcomes import CallKilled, RemoteTraceback
from tasksprint.pickling.exceptions import set_cause
from tasksprint.worker.integrations.pool_functions import FROM_FUNCTION

_standard: Any = multiprocessing.pool  # Typed as Any because the type stub lacks its exception classes.


def converted(error: BaseException, name: str) -> BaseException:
    """Return the exception that the standard pool raises in place of `error`. `name` is the function's name."""
    is_remote = _convert_traceback(error)
    if not isinstance(error, PicklingError) or attributes_of(error).pop(FROM_FUNCTION, False):
        return error
    if is_remote:
        unsent: BaseException = _standard.MaybeEncodingError(error, None)
        vars(unsent)["value"] = f"<result of {name}>"  # The result itself never left the worker.
        set_cause(unsent, error)
        return unsent
    # The function or an argument could not be pickled. The standard pool raises the pickler's own exception.
    original = error.__cause__
    if not isinstance(original, Exception) or refusals.is_marked(original):  # It would have had none.
        return error
    if str(error) not in getattr(original, "__notes__", ()):
        original.add_note(str(error))
    return original


def _convert_traceback(error: BaseException) -> bool:
    """Give the remote traceback among the causes of `error` the standard pool's class. Return whether there is one."""
    seen = set()
    while (cause := error.__cause__) is not None and id(cause) not in seen:
        if isinstance(cause, RemoteTraceback) and cause.__cause__ is None:
            set_cause(error, _standard.RemoteTraceback(cause.tb))
            return True
        seen.add(id(cause))
        error = cause
    return False


def not_ready(name: str, timeout: float | None, *, is_terminated: bool) -> BaseException:
    """Return the exception for a wait that has ended without a result."""
    if not is_terminated:
        return multiprocessing.TimeoutError(f"{name} has no result after {timeout} s")
    reason = (
        f"the Pool was terminated before {name} had finished: get the results inside the `with` block, "
        "or call close() and join() before it ends"
    )
    return CallKilled(reason) if timeout is None else multiprocessing.TimeoutError(reason)

"""Marks the errors with which a worker refuses a call that a process pool would have run.

The script does not let such an error go unnoticed (`executor.runtime.unread_failures`).
"""

from tasksprint.basics.exception_attributes import attributes_of

MARK = "is_refusal"  # The attribute, which travels with the exception until the script removes it.


def marked[E: BaseException](error: E) -> E:
    attributes_of(error)[MARK] = True
    return error


def is_marked(error: BaseException) -> bool:
    return MARK in attributes_of(error)


def refusal(reason: str) -> RuntimeError:
    return marked(RuntimeError(reason))

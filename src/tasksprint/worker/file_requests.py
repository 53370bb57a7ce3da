"""How tasks and results name the script's directory. `tasksprint.trees` has the model, and `directory` uses it.

Stored calls have this format.
"""

from typing import TypedDict

# The keys of a result's pieces. FILES is the pack with the call's change, as base64 text or as a file. WROTE is there
# if that has anything, and is how many bytes of such files the machine has room for. PASSED is for the calls that have
# this one among their arguments: it also has the changes of its own arguments, and is "" if there are none.
FILES, WROTE, PASSED = "outputs", "wrote", "passed"
# The reason why a task without `Request` cannot run on a machine. The script then sends the call again.
NEEDS_COPY = "the machine does not share the script's directory, and the call was sent without a copy of it"
# The error of an actor's step that must be sent again, with a later version.
LACKS_OWN_FILES = "the actor has moved before its files had arrived"
# The directory in the job's that has what workers leave at their ends, and the suffixes of those files. A worker has
# locked the one with its error for as long as it may still remove that.
ENDS, CHANGE, ERROR = "ends", ".change", ".error"

# A layer is base64 text, the number of the input that has it, or the numbers of the inputs that have its parts.
LayerSource = str | int | list[int]


class Request(TypedDict, total=False):
    """The argument `files` of a task. A task without it works in the script's own directory."""

    layers: dict[str, LayerSource]  # The version, with the lowest layer first.
    may_stay: bool  # Whether a machine that shares the directory works in place.
    is_view: bool  # Whether the version is for a cached call on such a machine (see `trees.survey`).
    earlier: list[int]  # The inputs with the piece PASSED of the arguments that had not ended, or of an outer call.
    is_serial: bool  # Whether a range ends with an item that changes files, so that the next one gets a new version.
    is_present: bool  # Whether a replay has no layers, and makes them from the directory on its own machine.
    delivered: int  # For an actor, the last step whose change the version has.

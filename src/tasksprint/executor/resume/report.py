"""Says what a run with `resume=` has skipped, and why the other calls have run."""

from collections import Counter
from dataclasses import dataclass, field

from tasksprint.basics.units import counted
from tasksprint.executor.resume.file_states import APPEARED, CHANGED, GONE

FILES_SHOWN = 3


@dataclass
class ResumeReport:
    """What a run has done with its record. `str` gives the line that the run prints.

    Attributes:
        skipped: The number of calls whose results came from the record.
        reasons: The number of the other calls for each reason, such as "data/a.csv has changed".
        appended: The files to which a call that ran again has appended again.
        unchecked: How many of the skipped calls release 0.7 has recorded, which did not know their files.
    """

    skipped: int = 0
    reasons: Counter[str] = field(default_factory=Counter)
    appended: set[str] = field(default_factory=set)
    unchecked: int = 0

    @property
    def ran(self) -> int:
        """The number of calls that were not skipped."""
        return self.reasons.total()

    def __str__(self) -> str:
        text = f"resume= skipped {counted(self.skipped, 'call')} and ran {self.ran:,}"
        for reason, count in _grouped(self.reasons).most_common(1):
            text += f" because {reason}" if count == self.ran else f", {count:,} of them because {reason}"
        if names := sorted(self.appended):
            others = f" and {counted(more, 'other file')}" if (more := len(names[FILES_SHOWN:])) else ""
            text += f"; calls have appended to {', '.join(names[:FILES_SHOWN])}{others} again"
        if self.unchecked:
            text += f"; the files of {counted(self.unchecked, 'call')} from TaskSprint 0.7 could not be checked"
        return "".join(each if each.isprintable() else ascii(each)[1:-1] for each in text)


def _grouped(reasons: Counter[str]) -> Counter[str]:
    """Join the reasons that say the same of different files."""
    found = Counter(reasons)
    for ending in (CHANGED, GONE, APPEARED):
        alike = [it for it, _ in reasons.most_common() if it.endswith(ending) and not it.startswith("the ")]
        if len(alike) > 1:
            text = f"{alike[0].removesuffix(ending)}or another file {ending}"
            found[text] = sum(map(found.pop, alike))
    return found

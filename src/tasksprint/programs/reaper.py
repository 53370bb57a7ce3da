"""The reaper: a helper process that kills this process's children after it has died.

A process killed with ``kill -9`` runs no handlers, and Linux's parent-death signal reaches only one process, not its
group. Each owner therefore starts a small shell script in a separate session, and sends it the live process groups
through a pipe (``+pid`` and ``-pid``). When the owner dies, the kernel closes the pipe, and the script kills every
group that is still listed.

The owner can also send temporary directories (``/path``, one per line). The script removes them last, after the
processes that write to them are dead.
"""

from collections.abc import Iterator
from pathlib import Path

from tasksprint.programs.sidecar import Sidecar

_SCRIPT = r"""
groups=" "
while IFS= read -r line; do
  pid=${line#?}
  case $line in
    /*) set -- "$@" "$line" ;;
    +*) groups="$groups$pid " ;;
    -*) case $groups in *" $pid "*) groups="${groups%%" $pid "*} ${groups#*" $pid "}" ;; esac ;;
  esac
done
for pid in $groups; do kill -9 "-$pid"; done
for folder; do
  for _ in 1 2 3 4 5; do
    rm -rf -- "$folder"
    [ -e "$folder" ] || break
    sleep 0.2
  done
done
"""


class Reaper:
    """The handle to the reaper, a shell script that kills this process's children after this process has died.

    Call `add` right after starting each process group. Calls other than `close` normally block for only a few
    microseconds.
    """

    def __init__(self) -> None:
        self._groups: set[int] = set()
        self._folders: list[str] = []
        self._shell = Sidecar(["/bin/sh", "-c", _SCRIPT, "tasksprint-keeper"], self._initial_lines)

    def add(self, pid: int) -> None:
        self._groups.add(pid)
        self._shell.send(f"+{pid}")

    def remove(self, pid: int) -> None:
        if pid in self._groups:
            self._groups.discard(pid)
            if self._shell.process is not None:  # The reaper may have failed to start.
                self._shell.send(f"-{pid}")

    def remove_folder(self, folder: Path) -> None:
        """Register `folder`, to be removed recursively when the reaper ends.

        It must be a temporary directory that only the caller uses.
        """
        if not folder.is_absolute() or len(folder.parts) < 3 or "\n" in str(folder):
            return  # Refuse paths that would be dangerous to pass to `rm -rf`.
        self._folders.append(str(folder))
        self._shell.send(str(folder))

    def close(self) -> bool:
        """Make the reaper kill the registered process groups, remove the registered directories and exit.

        Return whether the reaper has finished.
        """
        self._groups.clear()
        return self._shell.close()

    def _initial_lines(self) -> Iterator[str]:
        yield from self._folders
        for pid in sorted(self._groups):
            yield f"+{pid}"

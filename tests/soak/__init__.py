"""The soak test: a black-box fault test of a real cluster, in the manner of Jepsen.

A script on a host of its own runs the workloads (`workloads.py`) and records a history (`history.py`). Meanwhile, the
run (`run.py`) applies faults that docs/reliability.md promises to survive (`faults/`) to a cluster on five virtual
hosts (`hosts.py`), and checks that the work continues. Afterwards, the checkers judge the history (`checkers.py`).

The test passes if all of these hold:

- Every result equals that of plain Python, or of an undisturbed cluster. No call fails, except as docs/reliability.md
  allows for tasks that lose their machine.
- An actor has applied each acknowledged call once and in order, and calls with side effects never overlap.
- Each acknowledged job exists once and is done, and its outputs stay the same.
- The Executors' work continues while a fault leaves a majority and a client, and after each repair.
- No daemon exits by itself, logs a traceback, diverges, or exceeds its limits of memory and disk space. No program
  outlives its job or its daemon.

A new fault is a function in `faults/`, and an entry in that package's tables. A new workload needs a checker in
`checkers.py`, and a corruption that the checker must notice in `corruptions.py`.
"""

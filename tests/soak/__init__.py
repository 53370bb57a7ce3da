"""The soak test: a black-box fault test of a real cluster, in the manner of Jepsen.

A script on a host of its own runs the workloads (`workloads.py`) and records a history (`history.py`). Meanwhile, the
run (`run.py`) applies faults that docs/reliability.md promises to survive (`faults/`) to a cluster on five virtual
hosts (`hosts.py`), and checks that the work continues. Afterwards, the checkers judge the history (`checkers.py`).
"""

"""Promela models of the consensus rules, and the configurations in which Spin checks them.

The models describe the algorithms, not the code. The head of each lists its own assumptions. In addition:

- The log has one slot, or a few in `members.pml`, and no disk is lost during a membership change.
- An acknowledgement is on record as soon as it has helped to choose a value.
- When a cluster starts, all its disks are found empty at one moment.
"""

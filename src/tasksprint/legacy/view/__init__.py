"""The parts of the replicated state machine that only the logs and snapshots of earlier releases need. No I/O."""

"""The parts of the Executor's worker that only the stored calls of earlier releases need."""

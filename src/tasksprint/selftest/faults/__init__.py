"""The faults that only the self-test injects. The others are in `sim.faults`."""

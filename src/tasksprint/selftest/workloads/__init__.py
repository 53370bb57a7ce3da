"""The jobs that simulated clusters run, and their schedulers and nodes."""

"""The joblib backend, and the Executors that it shares with `tasksprint.dask.get`."""

"""The functions that `Pool`, joblib and Dask send to the workers around the user's own."""

"""The library with which jobs and Executors read the user's data and write it to stores.

- `inputs/` lists, splits and parses files, URLs and tables.
- `store_output/` replaces a directory in an object store without ever leaving it incomplete.

Like the apps that use it, it builds only on `sdk` and `native`.
"""

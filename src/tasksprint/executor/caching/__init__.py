"""The keys under which the results of calls are cached."""

"""The simulated users of a cluster: submitters, callers, operators and unwelcome visitors."""

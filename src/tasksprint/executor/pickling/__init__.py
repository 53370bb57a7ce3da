"""Pickles functions, arguments and data, and records what a node needs to load them."""

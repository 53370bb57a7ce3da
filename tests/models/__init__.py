"""Promela models of the consensus rules, and the configurations in which Spin checks them."""

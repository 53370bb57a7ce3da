"""Tests of what an operator does: joining, membership, limits and upgrades, on real clusters."""

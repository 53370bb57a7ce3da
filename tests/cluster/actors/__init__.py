"""Tests of actors, pools and streams on real clusters."""

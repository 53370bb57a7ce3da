"""Actors and streams in the worker: the steps that call their methods, and the saving and checking of their state."""

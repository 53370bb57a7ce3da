"""The simulated coordinators and clients."""

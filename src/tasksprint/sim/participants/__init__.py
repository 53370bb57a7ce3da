"""The simulated coordinators and clients, which run the production code on virtual machines."""

"""A small simulation of Paxos replicas alone, without clients or jobs."""

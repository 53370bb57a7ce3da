"""The configurations that the tests check, and the large ones of `make models`."""

from tests.models.spin import Configuration

SMALL = [
    Configuration("rejoin", "VOTERS=3 BALLOTS=2 LOSSES=2 COPIES=0"),
    Configuration("rejoin", "VOTERS=3 BALLOTS=2 LOSSES=1 COPIES=1"),
    Configuration("rejoin", "VOTERS=5 BALLOTS=2 LOSSES=1 COPIES=0"),
    Configuration("rejoin", "VOTERS=3 BALLOTS=2 LOSSES=1 COPIES=0", "ASK_ONCE"),
    Configuration("rejoin", "VOTERS=3 BALLOTS=2 LOSSES=2 COPIES=0", "HIDE_DEBT"),
    Configuration("rejoin", "VOTERS=5 BALLOTS=2 LOSSES=1 COPIES=0", "KEEP_BALLOT"),
    Configuration("members", "NODES=4 VOTERS=4 BALLOTS=2 SLOTS=2"),
    Configuration("members", "NODES=5 VOTERS=3 BALLOTS=1 SLOTS=3"),
    Configuration("members", "NODES=4 VOTERS=4 BALLOTS=2 SLOTS=2", "NEW_LEADER_CHANGE"),
    Configuration("members", "NODES=3 VOTERS=3 BALLOTS=1 SLOTS=3", "UNDECIDED_CHANGE"),
    Configuration("early", "COORDINATORS=2 EVENTS=3 ELECTIONS=2"),
    Configuration("early", "COORDINATORS=2 EVENTS=3 ELECTIONS=2", "KEEP_COPY"),
]

LARGE = [
    Configuration("rejoin", "VOTERS=3 BALLOTS=4 LOSSES=2 COPIES=0"),
    Configuration("rejoin", "VOTERS=5 BALLOTS=2 LOSSES=2 COPIES=2"),
    Configuration("rejoin", "VOTERS=5 BALLOTS=2 LOSSES=2 COPIES=0", "ASK_ONCE"),
    Configuration("rejoin", "VOTERS=5 BALLOTS=2 LOSSES=2 COPIES=2", "COPY_IS_WHOLE"),
    Configuration("rejoin", "VOTERS=5 BALLOTS=2 LOSSES=2 COPIES=0", "EMPTY_IS_WHOLE"),
    Configuration("rejoin", "VOTERS=5 BALLOTS=2 LOSSES=1 COPIES=0", "IGNORE_LEADER"),
    Configuration("members", "NODES=4 VOTERS=3 BALLOTS=3 SLOTS=3"),
    Configuration("members", "NODES=5 VOTERS=5 BALLOTS=2 SLOTS=3"),
    Configuration("members", "NODES=4 VOTERS=4 BALLOTS=1 SLOTS=3", "MANY_AT_ONCE"),
    Configuration("members", "NODES=3 VOTERS=3 BALLOTS=1 SLOTS=3", "OWN_TABLE"),
    Configuration("early", "COORDINATORS=3 EVENTS=4 ELECTIONS=3"),
    Configuration("early", "COORDINATORS=2 EVENTS=3 ELECTIONS=2", "NO_ASSUMPTION"),
    Configuration("early", "COORDINATORS=2 EVENTS=3 ELECTIONS=2", "NO_CONFIRM"),
]

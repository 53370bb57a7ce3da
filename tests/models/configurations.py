"""The configurations that the tests check, and the large ones of `make models`."""

from tests.models.spin import Configuration


def rejoin(voters, ballots, losses, bug="", *, copies=0, rollbacks=0, founding=0, serial=0):
    sizes = f"VOTERS={voters} BALLOTS={ballots} LOSSES={losses} COPIES={copies}"
    return Configuration("rejoin", f"{sizes} ROLLBACKS={rollbacks} FOUNDING={founding} SERIAL={serial}", bug)


SMALL = [
    rejoin(3, 2, 2),
    rejoin(3, 2, 1, copies=1, rollbacks=1, founding=1),
    rejoin(3, 2, 1, "ASK_ONCE"),
    rejoin(3, 2, 2, "HIDE_DEBT"),
    rejoin(3, 2, 1, "DEBT_EXPIRES", rollbacks=1),
    rejoin(3, 2, 1, "FOUNDER_AT_ONCE", rollbacks=1),
    rejoin(3, 2, 1, "MAJORITY_FOUNDS", founding=1),
    rejoin(5, 2, 1, "KEEP_BALLOT"),
    Configuration("only_voter", "BALLOTS=3"),
    Configuration("only_voter", "BALLOTS=3", "NO_CHECK"),
    Configuration("only_voter", "BALLOTS=3", "KEEP_JOURNAL"),
    Configuration("members", "NODES=4 VOTERS=4 BALLOTS=2 SLOTS=2"),
    Configuration("members", "NODES=5 VOTERS=3 BALLOTS=1 SLOTS=3"),
    Configuration("members", "NODES=4 VOTERS=4 BALLOTS=2 SLOTS=2", "NEW_LEADER_CHANGE"),
    Configuration("members", "NODES=3 VOTERS=3 BALLOTS=1 SLOTS=3", "UNDECIDED_CHANGE"),
    Configuration("early", "COORDINATORS=2 EVENTS=3 ELECTIONS=2"),
    Configuration("early", "COORDINATORS=2 EVENTS=3 ELECTIONS=2", "KEEP_COPY"),
]

LARGE = [
    rejoin(3, 4, 2),
    rejoin(3, 3, 1, copies=1, rollbacks=1, founding=1),
    rejoin(5, 2, 1, copies=1, rollbacks=1),
    rejoin(5, 2, 2, serial=1),
    rejoin(5, 2, 2, "PRIVATE_SKIP", serial=1),
    rejoin(5, 2, 2, "COPY_IS_WHOLE", copies=2),
    rejoin(5, 2, 2, "EMPTY_IS_WHOLE"),
    Configuration("members", "NODES=4 VOTERS=3 BALLOTS=3 SLOTS=3"),
    Configuration("members", "NODES=5 VOTERS=5 BALLOTS=2 SLOTS=3"),
    Configuration("members", "NODES=4 VOTERS=4 BALLOTS=1 SLOTS=3", "MANY_AT_ONCE"),
    Configuration("members", "NODES=3 VOTERS=3 BALLOTS=1 SLOTS=3", "OWN_TABLE"),
    Configuration("early", "COORDINATORS=3 EVENTS=4 ELECTIONS=3"),
    Configuration("early", "COORDINATORS=2 EVENTS=3 ELECTIONS=2", "NO_ASSUMPTION"),
    Configuration("early", "COORDINATORS=2 EVENTS=3 ELECTIONS=2", "NO_CONFIRM"),
]

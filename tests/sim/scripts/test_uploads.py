"""An upload in parts survives the death of a client or the leader at any stage."""

import random
import time
import zlib

import pytest
from tests.sim.scripts.events import event
from tests.sim.scripts.planned_faults import LEADER, crash

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("after_s", [0.01, 0.05, 0.2, 5])
@pytest.mark.parametrize("victims", [["client-1", "client-2"], ["client-2", "client-3"], [LEADER]], ids="+".join)
def test_the_data_arrives_whole(simulate, victims, after_s):
    def script(ex, after_s):
        data = random.Random(0).randbytes(20 << 20)
        first = ex.put(data)
        time.sleep(after_s)
        event("sending")
        second = ex.put(data)  # The cache may name a client that has just died.
        assert list(ex.map(zlib.crc32, [first, second])) == [zlib.crc32(data)] * 2

    simulate(script, {"sending": [crash(each) for each in victims]}, coordinators=3, after_s=after_s)

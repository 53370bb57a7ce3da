"""The list of clients is shared by its users, and requested less often on a large cluster."""

import asyncio

from tasksprint.submitter import client_list
from tasksprint.submitter.client_list import ClientList


class Leader:
    def __init__(self, count):
        self.count, self.queries = count, 0

    async def query(self, _):
        self.queries += 1
        rows = [{"client": str(number)} for number in range(self.count)]
        await asyncio.sleep(0)
        return {"clients": rows}


def test_users_share_a_query_unless_they_need_a_later_one(monkeypatch):
    monkeypatch.setattr(client_list, "REFRESH_S", 3_600)
    leader = Leader(1)

    async def main():
        clients = ClientList(leader.query)
        first = asyncio.create_task(clients.get())
        await asyncio.sleep(0)  # The first query is under way when a client joins.
        leader.count = 2
        return await asyncio.gather(first, clients.get(), clients.get(fresh=True))

    assert [len(rows) for rows in asyncio.run(main())] == [1, 1, 2]
    assert leader.queries == 2


def test_a_large_cluster_is_asked_less_often():
    small, large = ClientList(Leader(3).query), ClientList(Leader(5_000).query)
    asyncio.run(small.get())
    asyncio.run(large.get())
    assert large.interval_s > 5 * small.interval_s

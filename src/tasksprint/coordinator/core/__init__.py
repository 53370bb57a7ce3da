"""The coordinator's state machine, which joins Paxos and the replicated state. This package does no I/O.

`outbox` holds each Paxos message until the write that it depends on is synced. The leader sends entries before its own
write completes, so two followers can commit without a slow leader. A compiled thread syncs the journal
(`native.syncer`), because heartbeats must never wait for a disk.

For a short task, log entries and process wake-ups cost more than the work. So a client batches its reports while it has
a backlog, which includes tasks that wait for each other's results. A long poll stays open instead of being renewed
after each reply. Followers apply entries slightly late and in batches, and an idle cluster ticks less often.

Every process names its release in the handshake. The leader logs the new rules once every coordinator and every live
client has the new release, and earlier daemons are refused from then on (`upgrade`). A job of the new release is
refused until then. A script therefore never meets a worker older than itself, and needs no fallback for one. A new
leader refuses the previous release's Executors, which may not load every result, unless they only reconnect. A worker
runs the stored calls of all releases, and the calls of a connected script of the previous one.
"""

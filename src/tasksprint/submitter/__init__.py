"""The submitter's side of the protocol: submit a job, follow it, fetch its outputs and acknowledge them.

- `connection` sends requests to the current leader, with retries and failover.
- `new_jobs` submits a job, `job_watch` follows it to its end, and `outputs` fetches its files from the clients.
- `input_files` copies a job's input files to clients that cannot see them.
- `caller_job` runs a job whose scheduler is this process, as the Executor needs.

Every request that may be retried is idempotent. Sockets are opened only through `transport`, and time comes only from
the running event loop, so this package also runs in the simulator.

An Executor sends decisions itself, as a *caller*, which saves a scheduler process and a round trip per call. An invalid
decision fails only its own call. A job without a name ends when its caller dies, whereas a named job keeps its outcomes
for the next caller, which gets it only once the present one is gone or silent (`coordinator.requests.callers`). To
upload data, the caller connects to a client, so it needs no reachable address (`client.data.caller_uploads`).

A named job's caller may be gone when a machine fails, so the cluster keeps its uploads and large results on two
machines (`view.results.second_copies`). The end of the script waits until that holds for its uploads
(`executor.runtime.departure`). The tasks that a killed script has sent to one client end with that client
(`view.jobs.errands`).

Data does not wait for the log. The caller sends an upload to a client at once, and its task names that client
(`uploads`). A client sends a result of up to 256 KiB as soon as it exists, and the caller uses it once the log has
accepted that attempt (`client.data.subscribers`). Whatever has not arrived in this way is fetched.

A large upload goes through the result cache in *parts*, each with its digest as its key (`large_uploads`). So a later
run of the same user sends only the parts that no client has kept, and an evicted part is just a lost result. A client
joins the parts, so that a call has one input instead of thousands (`client.data.joined_uploads`). An upload of the
script's directory is cut only between files, at places that a hash of their names selects, so an edit changes few parts
(`trees.packs`). The large results of a `map` take turns (`executor.runtime.fetch_order`).
"""

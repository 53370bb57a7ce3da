"""File and socket I/O for results: storing, verifying, fetching and serving them.

Between a script and its calls, output, reports, letters, and the calls of ranges and of actors bypass the coordinators.
They share one connection to each client, the *channel* (`wire.channel`), whose ends are `submitter.client_channels` and
`channels`. The client pushes what it has, so the script polls no client. Uploads and large results have their own
connections.

- **Output and the answers of ranges** may be neither dropped nor repeated. The client keeps them in numbered chunks
  until the script acknowledges them (`client.logs.output_queue`). A worker's standard output is a third pipe to its
  client (`worker.output`). The `Done` report says whether a task has left output, and only then does its outcome wait
  for the channel (`executor.runtime.output_relay`).
- **Reports** may be dropped. The client buffers them (`client.logs.report_buffer`), and sends them only if the script
  wants them (`executor.reports.report_relay`).
- **Letters** and the replies to them travel in parts, and are repeated after a reconnection (`wire.letters`).
- **Calls** are lost if the connection breaks. A range that has missed some ends, and a direct call becomes a step.

The progress of a running task is only for display, so it travels with the heartbeats and bypasses the log.
"""

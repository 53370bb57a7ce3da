"""The core of an Executor's session, on which its features build: the thread, the job and ordinary calls.

`executor.session.Session` creates and connects these parts, and the features beside them:

- `SessionThread` (`thread`) runs the event loop, and performs the actions that other threads post, in order.
- `ExecutorJob` (`job`) starts tasks, passes the end of each to its handler, and owns the channels.
- `OpenCalls` (`open_calls`) holds the unresolved futures, and gives each exactly one outcome.
- `StoredData` (`stored_data`) uploads data, and releases uploads and results.
- `CallRunner` (`call_runner`) runs the tasks of calls and ranges, and nested calls.
- `ScriptDirectory` (`script_directory`) finds out whether machines need a copy, and gives each call its version.
- `ReturnedFiles` (`returned_files`) applies the changes of calls, and explains errors about missing ones.
- `NamedCalls` (`named_calls`) lists a named Executor's calls, including those of earlier processes.
- `Departure` (`departure`) keeps a named Executor's script until the cluster has its work, or makes it fail.
- `CallQueue` (`ranges.call_queue`) sends calls and the items of `map` in order, each in a range or a task.
- `KeptResults` (`kept_results`) fetches the results of calls with `fetch=False`.
- `ReportRelay` (`reports.report_relay`) collects reports.
- `Residents` (`actors.residents`) holds the actors and streams.

`Session._shut_down` lists the steps of shutdown: it waits for the calls, fetches the kept results and reports that are
still needed, and saves the named actors. `executor.script_exit` makes the end of the script wait for the calls. If the
cluster is lost, `Session._break` fails whatever is waiting.

**A worker's end is its last call.** However a worker with a copy ends, it leaves its last change in the job's directory
(`worker.last_change`). At shutdown, the script sends one task to each of the job's clients (`worker_ends`). No node
runs it: the client stops the idle workers, waits for them, and returns those changes (`client.worker_ends`). A stopped
worker has no time limit until that task is killed or the job ends.

On a local cluster, a node and `cancel()` race for a byte in a shared file, so exactly one of them wins
(`worker.local_caller`). On a remote cluster, the log decides. For a call in a range, its client does.

A call asks its client before it hands nested calls over (`worker.nested_calls`). The client agrees if the job has no
other task for the slot and few processes are waiting (`client.core.slots`), and reports the attempt as one that needs
no slot. That report also makes the script listen for letters, which carry the calls and their outcomes
(`nested_calls`). Whatever is refused or not run simply runs in the outer call, so nothing can deadlock, and no call is
restarted.
"""

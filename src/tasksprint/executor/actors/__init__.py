"""The caller's side of actors and streams. `tasksprint.view.actors` explains the design.

- `handles` has the objects that users hold, and `creation` makes them. These run in the user's threads.
- `chain` turns the calls of one actor into steps, `pool` spreads calls over several actors, and `stream` fetches the
  items of a stream. They build on `resident`, and run in the session's thread.
- A call passes through the chain's parts `waiting_calls`, `send_rules`, `step_writer`, `step_ends` and `held_answers`.
  Its other parts are `construction`, `save_tracker`, `restarts` and `adoption`.
- `direct_calls` sends quick calls past the log.
- `step_tasks` builds the tasks, `batching` decides which calls share one, and `saving` when to save an actor.
- `method_call` has the future of a call, and `answers` gives it its outcome. `suspended` has the `async`
  calls that wait for later ones.
- `future_arguments` and `held_outcome` pass futures as arguments.
- `definition` describes an actor's class, also for a later Executor, which `earlier_calls` lets continue after a
  step that has failed.
- `remote` is the handle that other calls get. `post_office` carries their calls, and `letters` makes each once,
  or once for each try (`retries`). `methods` has what both kinds of handle share.
- `watcher` asks the cluster about actors that make no progress.

`residents` connects all this to the Executor's session.

The caller decides only what the steps are (`chain`). It puts quick calls into one step, adds the steps that save, and
cuts a call that has failed for good out of the chain. If no script is connected then, the next one does so from the
stored steps (`earlier_calls`). Futures pass between actors and ordinary calls by value, so that neither depends on the
other's recomputation. A stream uses the same placement, but its steps form no chain: each names the items that the
caller already has (`worker.actors.streams`).

While saving is cheap, in itself or beside the time of the calls, the object is saved after every step that changes it,
and the caller holds the answers back until that state is *safe*: in the log, or on two clients (`saving`). It does not
wait for a second copy on a temporary cluster, which has one client, or if copying takes too long. If the state fits
into the log and no other call is waiting, the step saves it itself, so an awaited call is one task. If a replay differs
before any answer was given, the caller resumes the actor from its last save and sends the calls again. A node saves
only what a loaded copy reproduces, and only if the user's globals and threads are as a new process would have them
(`worker.actors.saves`). A fork of the actor's process makes that check when the outline of the state changes, and
otherwise at doubling intervals (`worker.actors.outline`, `worker.actors.forked`).

The actors of an unnamed Executor end with their script, so the script can be their record. After a few single steps,
quick calls are direct, and return with the object's small state, which the script keeps before it gives the answer
(`direct_calls`). Each such request names the state that it expects, so a node with an older state refuses it. A client
also refuses a request that arrives after a later step (`client.core.actors`). If an answer is late or large, the script
logs the state and sends the call as a step, to which a node that has already run it gives the same outcome. Failures
and long calls thus need no second mechanism. The cluster does not know of such a call for its first 0.1 s, so a drain
may interrupt one then.

An `async` call that only a later call can wake is *suspended*: its step ends without it, and the step that wakes it
reports its outcome (`suspended`). Nothing runs between the steps, so a replay suspends and wakes it at the same points.
A global random generator becomes part of the state once the actor's code has seeded it (`sdk.seeding`).

A call that holds a handle reaches the actor through the script. It leaves a *letter* in its client's directory
(`worker.letters.mailbox`), which the client pushes over the channel (`client.data.letter_server`). Where a letter or a
reply must follow what is in the log, an empty task on that client is the barrier (`post_office`). A letter is
identified by its sender's seed and its position. The script makes each call once, and gives a rerun that follows no
exception the recorded answer (`letters`), so the replicated state holds no record of them.
"""

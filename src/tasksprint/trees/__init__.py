"""The script's directory on other machines: how it is described, sent, copied, and how changes come back.

A *blob* is some bytes, named by their digest. A *tree* gives each absolute path an `Entry`, which names the blobs of a
file. A *change* lists what one call has seen and what it has left at each path. All three travel in a *pack*.

    script                                                     worker
    survey -> versions  --- the layers of a tree (packs) --->  site, private_copy, same_path, sentry
    delivery            <---------- a change (a pack) -------  comparison -> verdict

A change also has what its call may have missed on its machine (`misses`), which the script judges (`stays_behind`).
`loans` sends the paths among a call's arguments that no tree has.
`scope` says which paths take part, and `sharing` and `recognition` whether a machine needs a copy at all.
`call_directory` puts the worker's side together. The Executor and `tasksprint map` supply the transport.

A version is an input of a task, and a change is a piece of its result, so the coordinators know nothing of files:
fencing, caching, quorums and recomputation cover files as they cover any input and result.

- **A machine must prove that it shares the directory** (`sharing`), because the same path says nothing. Before the
  first call, a task asks up to 16 clients. One that joins later and needs a copy returns the call, which is sent again.
- **A client remembers its proofs** (`recognition`), because a reboot or a restore voids them. A stored call that no
  client recognizes waits, until a later script supplies new marks through the log (`Supply`).
- **In place on NFS, each append holds a lock** (`nfs_appends`). For that, the script and its workers replace `open`,
  but only on a machine that uses NFS.
- **A version is a stack of layers**, each an upload (`versions`). inotify tells which paths to look at, so a `submit`
  without changes costs one system call. Without inotify, and for the parts on a network file system, each `submit` and
  `map` walks. `survey` lists what else inotify misses, and how each is found.
- **Each worker has a copy of its own**, so whatever differs there after a call is that call's work. The worker packs
  it, and restores the copy (`call_directory`). A mount namespace gives the copy the script's path, and a large first
  layer is unpacked once and overlaid (`site`).
- **The observer follows each call** (`sentry`), because only the flags of `open` tell an append from a replacement. The
  change also lists what the call has looked for in vain, or has left outside the copy (`misses`). Only the script can
  tell whether its machine has that (`stays_behind`). Workers do get checksums of the names of its programs, so that a
  call which lacks one can move to another machine.
- **A path among the arguments is borrowed when it is used** (`loans`). The observer holds the system call, and asks the
  script, which checks the question against the call's arguments (`executor.runtime.lent_paths`).
- **A change names what the call has seen at each path.** The script takes it from the same attempt as the value, writes
  the files under hidden names, compares, and only then renames them (`delivery`, `conflicts`).
- **A call that crashes or times out leaves its change in the copy.** Each worker keeps its entries on the disk, so
  another process can compare them (`remains`). The script asks for that only once the call has failed for good
  (`executor.runtime.crashed_files`).
- **A named Executor acknowledges the end of a step only once its change is applied**, so the cluster sends the others
  to the next script (`executor.runtime.earlier_changes`).
- **In `submit(g, submit(f))`, the change of `f` is an input of `g`**, so `g` need not wait until the script has applied
  it. In a long chain, every few calls one does wait, or the inputs would grow with the chain. With `max_workers=1`,
  each call waits for the changes before it (`executor.runtime.passed_files`).
- **A call that may have repeated a header runs again** on a newer version, because nothing else tells a header from a
  log's line (`headers`, `executor.runtime.repeated_calls`).
"""

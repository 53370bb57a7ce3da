"""The modules that only read what earlier releases have stored. A reader of today's code can skip them.

Each part belongs to another package, may import what that package may, and is imported only by it.

- `view` replays the logs of earlier rules, and reads the logs and snapshots of release 0.1.
- `worker` runs the stored calls of releases 0.2 and 0.3, and gives those of 0.6 and earlier their working directory.
  Its `mirror_0_6` belongs to `mirror`, and reads the script's state in the calls of releases 0.4 to 0.6.
- `archive_0_6` is the format of the outputs of release 0.6, and `outputs_0_6` reads it for `executor`.
- `commands_0_6` belongs to `apps`, and runs or replays the stored tasks of `tasksprint map` of release 0.6.
- `encodings_0_6` belongs to `data`, and gives stored jobs the encodings that their release detected.
- `result_index` belongs to `storage`, and converts a client's results of release 0.1.
- `bytecode_0_7` belongs to `pickling`, and finds the source of the code that releases up to 0.7 have stored.
- `digests_0_7` belongs to `executor`, and finds their cache entries, named actors' classes and recorded calls.
- `mapreduce_classes` belongs to `apps`. The programs of stored jobs import it.

The behaviour of these modules must never change. tests/compat checks it against data that each release has written.
"""

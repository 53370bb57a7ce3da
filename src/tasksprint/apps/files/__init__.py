"""Make a submitter's input files available on a cluster, by copying them to the machines that cannot see them.

`node` is a node program without a scheduler, which the submitter calls on each client (`submitter.input_files`). Copies
are stored in the client's data directory under their user and the hash of their names and contents (`layout`), so that
user's later jobs with the same files reuse them once `copies` has verified them. `replication` is a job that passes the
copies on to clients that join later.
"""

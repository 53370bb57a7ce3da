"""Start and stop a long-running cluster on machines that the user already has.

- `ssh`, `slurm`, `dask` and `ray` are the launchers. Each starts `tasksprint host` on a set of machines.
- `kubernetes` and `systemd` generate the configuration with which those systems run the daemons.
- `host` runs on each machine and supervises its coordinator and its client.
- `start_order` decides which machines start first and which get a coordinator.
- `deployment` records what was started, so that it can be restarted, extended or stopped.

Nothing in this package prints or parses a command line. Progress is reported through callbacks, and failures through
`DeployError`.

`installation` makes a wheel of the installed files, and sends it with uv to each machine. Each coordinator has an entry
in the login file, from which a process opens its own tunnel if a direct connection hangs or fails
(`submitter.ssh_tunnels`). So no process stays between commands, and reconnecting also repairs the tunnel. Each command
first prints a marker, which tells a failed login from a failed command (`ssh_calls`).

`Cluster.ssh` leaves starting and stopping to a process that watches the script (`ssh_for_script`). The daemons are not
tied to an SSH session, because they must survive an outage. They end when a keepalive is not renewed. With a `name`,
there is no keepalive, and the cluster is the same as one of `up ssh`. An idle session with each machine tells that
process of a reboot (`ssh_keeper`).

The autoscaler runs beside the only coordinator, reads the demand with a query, and keeps no state but Slurm's queue
(`slurm.autoscaler`, `autoscaling_policy`). It reports its allocations to the leader, which only displays them, so they
bypass the log (`wire.scaling`). The log records only which clients it could replace, because a task may wait for that
(`view.tasks.expiring_clients`). If the autoscaler restarts on another host, the machines read the new address from the
shared directory (`slurm.allocation`), and scripts from the login file (`api.connect`).

The autoscaler also asks Slurm how each allocation has ended, so that a script can name a preemption or a time limit as
the cause of a restart (`slurm.autoscaler`).

`Cluster.slurm` runs the coordinator and the autoscaler in a process that watches the script, while the script watches
it (`api.slurm_process`). Whichever is killed, the other restarts it or cleans up.
"""

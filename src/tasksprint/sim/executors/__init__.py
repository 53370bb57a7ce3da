"""Runs an Executor's script and the nodes of its calls against a simulated cluster.

Both are real processes in lock-step with virtual time (see `sim.lockstep`), and run the production code.

- `puppets` starts these processes for one run.
- `script_host` is the script's machine in the simulator. `script_puppet` runs the script, and gives its Executors a
  backend whose connections lead through `relayed_loop` into the simulated network.
- `node_host` is a node as the simulated client sees it, with its timing and faults. `node_puppet` runs the node.
"""

"""Run generated programs on actors for some minutes, while real processes are killed. Stop at the first failure."""

import argparse
import itertools
import secrets
import shutil
import tempfile
import time
from collections import Counter
from pathlib import Path

from tests.cluster.actors import programs, real_programs
from tests.cluster.isolated import isolated_cluster

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--minutes", type=float, default=10)
parser.add_argument("--from-seed", type=int, default=secrets.randbelow(1 << 32))
parser.add_argument("--real", action="store_true", help="run only the programs with real kinds of state")
arguments = parser.parse_args()

root = Path(tempfile.mkdtemp(prefix="tasksprint-actors-"))
print(f"The daemons' logs are in {root}, which is kept after a failure.")
end_s = time.monotonic() + 60 * arguments.minutes
total: Counter[str] = Counter()
with isolated_cluster(root, coordinators=3, clients=3) as cluster:
    cluster.heal()  # This waits until all clients have joined.
    for seed in itertools.count(arguments.from_seed):
        print(f"seed {seed}:", end=" ", flush=True)
        began_s = time.monotonic()
        if not arguments.real:
            total += programs.run(seed, cluster) + Counter(programs=1)
        total += real_programs.run(seed, cluster) + Counter(programs=1)
        print(f"equal after {time.monotonic() - began_s:.0f} s", flush=True)
        if time.monotonic() > end_s:
            break
print(", ".join(f"{count} {what}" for what, count in sorted(total.items())))
shutil.rmtree(root)

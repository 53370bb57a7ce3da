"""Judge the folder of a finished run, and print the anomalies and the totals."""

import json
import re
from collections import Counter, defaultdict

from tests.soak import checkers, history
from tests.soak.run import RECORD

LOG_TAIL_CHARS = 2_000


def judge(folder):
    """Return whether the run has passed. The last line that this prints is a summary."""
    record = json.loads((folder / RECORD).read_text())
    operations, attempts = history.read_operations(folder), history.read_attempts(folder)
    logs = {path.name: path.read_text(errors="replace") for path in sorted(folder.glob("*.log"))}
    anomalies = record["anomalies"] + checkers.check(operations, attempts)
    anomalies += [anomaly for name, text in logs.items() for anomaly in checkers.check_log(name, text)]
    if anomalies:
        for name, text in logs.items():
            print(f"--- the end of {name}\n{text[-LOG_TAIL_CHARS:]}")
    documented = [each for each in operations if checkers.is_documented(each)]
    for each in documented:
        print(f"documented failure: {each['kind']} at {each['ended']:.1f}: {each['error']}")
    print_grouped(anomalies)
    counts = Counter(each["kind"] for each in operations if "value" in each)
    print(f"faults: {dict(Counter(record['faults']))}")
    print(f"operations: {dict(counts)}, and {len(attempts)} attempts with side effects")
    print(f"peak MiB of memory: {record['memory']}\npeak MiB on disk: {record['disk']}")
    print(
        f"{'FAILED' if anomalies else 'OK'}: seed {record['seed']}, {len(record['faults'])} faults, "
        f"{counts.total()} operations checked, {len(documented)} documented failures, {len(anomalies)} anomalies"
    )
    return not anomalies


def print_grouped(anomalies):
    alike = defaultdict(list)
    for anomaly in anomalies:
        alike[re.sub(r"\d+", "", anomaly)[:70]].append(anomaly)
    for first, *rest in alike.values():
        print(f"ANOMALY {first}" + (f" (and {len(rest)} alike)" if rest else ""))

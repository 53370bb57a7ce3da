"""Checks the large configurations: `python -m tests.models [MODEL...]`."""

import sys

from tests.models.configurations import LARGE
from tests.models.spin import check, is_installed


def main(models: list[str]) -> int:
    if not is_installed():
        sys.exit("spin and gcc are needed: apt-get install spin gcc")
    if unknown := set(models) - {configuration.model for configuration in LARGE}:
        sys.exit(f"no such model: {', '.join(sorted(unknown))}")
    wrong = 0
    for configuration in LARGE:
        if not models or configuration.model in models:
            result = check(configuration, is_large=True)
            is_expected = result.is_violated == bool(configuration.bug)
            wrong += not is_expected
            verdict = f"{'violated' if result.is_violated else 'holds'}, {result.states:,} states"
            print(f"{'ok' if is_expected else 'FAILED'}: {configuration}: {verdict}", flush=True)
    return 1 if wrong else 0


sys.exit(main(sys.argv[1:]))

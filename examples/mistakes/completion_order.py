"""A mistake: several candidates have the best score, and the one that finishes first wins.

`tasksprint sim completion_order.py` finds it. To fix it, replace `as_completed(futures)` by `futures`.
"""

from concurrent.futures import as_completed

import tasksprint


def evaluate(candidate):
    return candidate, min(candidate, 1)


if __name__ == "__main__":
    with tasksprint.Executor(4) as executor:
        futures = [executor.submit(evaluate, candidate) for candidate in range(12)]
        best, score = max((future.result() for future in as_completed(futures)), key=lambda pair: pair[1])
    print(f"the best candidate is {best}, with a score of {score}")

"""A mistake: an actor reads the clock, so it gives other results when its calls are replayed after a crash.

`tasksprint sim actor_reads_clock.py` finds it. To fix it, read the clock in the script and pass the time to `open`.
The option `saves` makes this small actor behave like a large one, which is saved only now and then.
"""

import time

import tasksprint


class Sessions:
    def __init__(self):
        self.expiry = {}

    def open(self, user):
        self.expiry[user] = time.time() + 3600
        return self.expiry[user]

    def count(self):
        return len(self.expiry)


if __name__ == "__main__":
    with tasksprint.Executor() as executor:
        sessions = executor.options(saves="periodic").actor(Sessions)
        for user in range(10):
            sessions.open(user).result()
        print(sessions.count().result(), "sessions are open")

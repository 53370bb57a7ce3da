"""The option `--remaining`, with which CI runs only the tests that the README's test command has left out.

Every run notes in pytest's cache which tests have passed. A run with `--remaining` deselects those, unless they check
more in a complete environment: Hypothesis properties, and tests that are marked `expands`.
"""

CACHE_KEY = "tasksprint/passed"


class Remaining:
    def __init__(self, config):
        self.config = config
        self.passed = set()

    def pytest_collection_modifyitems(self, items):
        if self.config.getoption("remaining"):
            passed = set(self.config.cache.get(CACHE_KEY, ()))
            items[:] = [item for item in items if item.nodeid not in passed or expands(item)]

    def pytest_runtest_logreport(self, report):
        if report.when == "call" and report.passed:
            self.passed.add(report.nodeid)

    def pytest_sessionfinish(self):
        config = self.config
        is_worker = hasattr(config, "workerinput")  # The xdist controller receives the reports of all workers.
        if hasattr(config, "cache") and not is_worker and not config.getoption("remaining"):
            config.cache.set(CACHE_KEY, sorted(self.passed))


def expands(item):
    is_property = getattr(getattr(item, "obj", None), "is_hypothesis_test", False)
    return is_property or item.get_closest_marker("expands") is not None

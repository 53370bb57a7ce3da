"""Named and cached calls of an Executor.  The function is importable, so the pickles fit every version of Python."""

import json
import os

from tasksprint import Executor

with Executor("login", name="named") as executor:
    futures = list(executor.futures()) or [executor.submit(os.getenv, "TASKSPRINT_TEST_RELEASE")]
    named = futures[0].result(60)
with Executor("login") as executor:
    cached = executor.options(cache="v1").submit(os.getenv, "TASKSPRINT_TEST_RELEASE").result(60)
print(json.dumps([named, cached]))

"""The script that `tasksprint bench python` runs in a child process to measure one library.

Usage: python python_script.py KIND CALLS TRIPS FOLDER
       python python_script.py KIND sizes ROUNDS

KIND is the name of a function in this file. The second form measures the time per call for each of SIZES.
"""

import importlib
import json
import os
import statistics
import sys
import time
from concurrent.futures import ProcessPoolExecutor

CORES = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
ARRAY_BYTES, READERS = 100_000_000, 100
SIZES = [100, 1_000, 10_000, 30_000, 100_000, 300_000, 1_000_000, 3_000_000, 10_000_000, 100_000_000]
DIRECTIONS = ("argument", "result")
# Each size is measured with enough calls to transfer SWEEP_BYTES in total, but with at least SWEEP_CALLS_MIN and at
# most SWEEP_CALLS_MAX calls.
SWEEP_BYTES, SWEEP_CALLS_MIN, SWEEP_CALLS_MAX = 100_000_000, 4, 500


def echo(value):
    return value


def total(array):
    return float(array.sum())


def measure(start, calls, trips, call_all, call_one, read_all):
    """Measure start-up time, throughput, latency and the sharing of a large array.

    `start` starts the library and returns a handle, which is the first argument of the three other callbacks.
    """
    began = time.perf_counter()
    handle = start()
    assert call_one(handle, 1) == 1
    found = {"start": time.perf_counter() - began}
    assert sum(call_all(handle, range(200))) == 19_900
    began = time.perf_counter()
    assert sum(call_all(handle, range(calls))) == calls * (calls - 1) // 2
    found["rate"] = calls / (time.perf_counter() - began)
    times = []
    for value in range(trips):
        began = time.perf_counter()
        assert call_one(handle, value) == value
        times.append(time.perf_counter() - began)
    found["trip"] = sorted(times)[trips // 2] * 1e3
    if read_all is not None:
        found["array"] = time_shared_array(lambda array: read_all(handle, array))
    return found


def time_shared_array(read_all):
    """Return the seconds that `read_all` takes to pass one large array to READERS calls."""
    import numpy

    array = numpy.ones(ARRAY_BYTES // 8)
    read_all(numpy.ones(1000))  # Warm up, so that every worker has imported numpy.
    began = time.perf_counter()
    assert read_all(array) == [array.size] * READERS
    return time.perf_counter() - began


def measure_executor(start, calls, trips, read_all):
    def call_one(handle, value):
        return handle.submit(echo, value).result()

    return measure(start, calls, trips, lambda handle, values: handle.map(echo, values), call_one, read_all)


def ours(calls, trips, work_dir, **options):
    from tasksprint import Executor

    def read_all(handle, array):
        return list(handle.map(total, [handle.put(array)] * READERS))

    return measure_executor(lambda: Executor(**options), calls, trips, read_all)


def ours3(calls, trips, work_dir):
    return ours(calls, trips, work_dir, coordinators=3, folder=os.path.join(work_dir, "cluster"))


def pool(calls, trips, work_dir):
    return measure_executor(lambda: ProcessPoolExecutor(CORES), calls, trips, None)


def start_ray(ray):
    options = {"include_dashboard": False, "logging_level": "ERROR", "log_to_driver": False}
    ray.init(address="local", num_cpus=CORES, _node_ip_address="127.0.0.1", **options)


def ray(calls, trips, work_dir):
    import ray

    def start():
        start_ray(ray)
        return ray.remote(echo), ray.remote(total)

    def read_all(handle, array):
        shared = ray.put(array)
        return ray.get([handle[1].remote(shared) for _ in range(READERS)])

    return measure(
        start, calls, trips,
        lambda handle, values: ray.get([handle[0].remote(value) for value in values]),
        lambda handle, value: ray.get(handle[0].remote(value)),
        read_all,
    )  # fmt: skip


def dask(calls, trips, work_dir):
    from distributed import Client

    def read_all(handle, array):
        shared = handle.scatter(array, broadcast=True)
        return handle.gather(handle.map(lambda number, data: total(data), range(READERS), data=shared))

    return measure(
        lambda: Client(n_workers=CORES, threads_per_worker=1, dashboard_address=None), calls, trips,
        lambda handle, values: handle.gather(handle.map(echo, values, pure=False)),
        lambda handle, value: handle.submit(echo, value, pure=False).result(),
        read_all,
    )  # fmt: skip


def joblib(calls, trips, work_dir):
    from joblib import Parallel, delayed

    return {
        "array": time_shared_array(lambda array: Parallel(n_jobs=CORES)(delayed(total)(array) for _ in range(READERS)))
    }


def make_array(size):
    import numpy

    return numpy.ones(size, numpy.uint8)


def length(array):
    return len(array)


def start_calls(kind):
    """Start a library, and return a function that submits one call for each value and returns all results."""
    if kind == "ray":
        import ray

        start_ray(ray)
        remote = {function: ray.remote(function) for function in (make_array, length)}
        return lambda function, values: ray.get([remote[function].remote(value) for value in values])
    at = importlib.import_module("tasksprint").Executor(CORES) if kind == "ours" else ProcessPoolExecutor(CORES)
    return lambda function, values: [future.result() for future in [at.submit(function, value) for value in values]]


def ms_per_call(call_each, direction, size):
    count = max(SWEEP_CALLS_MIN, min(SWEEP_BYTES // size, SWEEP_CALLS_MAX))
    values = [make_array(size) if direction == "argument" else size for _ in range(count)]
    began = time.perf_counter()
    results = call_each(length if direction == "argument" else make_array, values)
    took = time.perf_counter() - began
    assert [each if direction == "argument" else len(each) for each in results] == [size] * count
    return took / count * 1e3


def sweep(kind, rounds):
    """Return the median milliseconds per call for each direction and size."""
    call_each = start_calls(kind)
    for _ in range(5):  # Start all workers, and let them import numpy.
        call_each(make_array, [1] * 50 * CORES)
        time.sleep(0.2)
    return {
        direction: [statistics.median(ms_per_call(call_each, direction, size) for _ in range(rounds)) for size in SIZES]
        for direction in DIRECTIONS
    }


if __name__ == "__main__":
    if sys.argv[2] == "sizes":
        figures = sweep(sys.argv[1], int(sys.argv[3]))
    else:
        kind, calls, trips, place = sys.argv[1:]
        figures = globals()[kind](int(calls), int(trips), place)
    print("measured " + json.dumps(figures), flush=True)
    time.sleep(60)  # Wait for the parent, which kills this process together with everything that the library started.

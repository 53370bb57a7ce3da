"""Generates Dask graphs whose values depend on every edge, for comparisons with Dask's synchronous scheduler."""

import random
import zlib

SHAPES = ("layers", "tree", "chains", "tangle")


def generate(seed, shape, size, *, function=None):
    """Return a graph of about `size` tasks, with constants and aliases, and the keys to compute."""
    from dask.task_spec import Alias, DataNode, Task, TaskRef

    def mix(number, *inputs):
        return zlib.crc32(repr((number, inputs)).encode())

    choose, graph, keys = random.Random(seed), {}, []
    width = choose.choice([1, 2, 5, 20])
    for number in range(size):
        key = choose.choice([("a", number), ("b", number), f"c-{number}"])
        inputs = _inputs(choose, shape, keys, width, size)
        if len(inputs) == 1 and choose.random() < 0.1:
            graph[key] = Alias(key, inputs[0])
        elif not inputs and choose.random() < 0.2:
            graph[key] = DataNode(key, number)
        else:
            graph[key] = Task(key, function or mix, number, *map(TaskRef, inputs))
        keys.append(key)
    used = {each for task in graph.values() for each in task.dependencies}
    return graph, [key for key in keys if key not in used or choose.random() < 0.05]


def _inputs(choose, shape, keys, width, size):
    count = len(keys)
    if shape == "layers":
        start = count // width * width
        return choose.sample(keys[start - width : start], min(width, 3)) if start else []
    if shape == "tree":
        inner = count - size * 3 // 4
        return keys[4 * inner : 4 * inner + 4] if inner >= 0 else []
    if shape == "chains":
        return keys[-width:][:1] * (count >= width) + choose.sample(keys, count and choose.random() < 0.03)
    return choose.sample(keys[-30:], min(count, choose.randrange(4)))

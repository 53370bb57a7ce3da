"""Which block of `replace_pools` a new pool follows. `tests/cluster/executor/test_exec.py` runs such pools."""

from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor

from tasksprint import replace_pools


def seed_of_new_pool():
    """Return the seed of the block that a pool would follow, without starting that pool."""
    pool = ProcessPoolExecutor.__new__(ProcessPoolExecutor)
    return None if type(pool) is ProcessPoolExecutor else pool._placement.arguments("fork")["seed"]


def test_nested_blocks_end_from_the_inside():
    with replace_pools(seed=1):
        with replace_pools(seed=2):
            assert seed_of_new_pool() == 2
        assert seed_of_new_pool() == 1
    assert seed_of_new_pool() is None


def test_blocks_of_two_threads_keep_their_settings_and_end_in_any_order():
    with ThreadPoolExecutor(1) as first, ThreadPoolExecutor(1) as second:

        def seeds():
            return [each.submit(seed_of_new_pool).result() for each in (first, second)] + [seed_of_new_pool()]

        older, newer = replace_pools(seed=1), replace_pools(seed=2)
        first.submit(older.__enter__).result()
        second.submit(newer.__enter__).result()
        found = [seeds()]
        first.submit(older.__exit__, None, None, None).result()
        found.append(seeds())
        second.submit(newer.__exit__, None, None, None).result()
        assert [*found, seeds()] == [[1, 2, 2], [2, 2, 2], [None, None, None]]

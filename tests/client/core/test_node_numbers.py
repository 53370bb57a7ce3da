"""The numbers and process ids of a job's nodes differ, whichever machines start them."""

from tasksprint.client.core.node_numbers import pid_key, serial
from tasksprint.programs.own_pid import FEW, FIRST, STEP, id_of


def test_no_two_nodes_of_a_job_share_a_number_or_a_process_id():
    counts = {machine: 20_000 if machine < 3 else 130 for machine in range(1, 501)}
    serials = [serial(machine, started) for machine, count in counts.items() for started in range(count)]
    assert len(set(serials)) == len(serials)
    assert len({id_of(pid_key("job", each), (1 << 22) - FIRST) for each in serials}) == len(serials)


def test_a_hundred_machines_fit_the_smallest_usual_limit_on_process_ids():
    keys = [pid_key("job", serial(machine, started)) for machine in range(1, 101) for started in range(64)]
    ids = {id_of(key, 32_768 - FIRST) for key in keys}
    assert len(ids) == len(keys) and FIRST <= min(ids) <= max(ids) < 32_768


def test_consecutive_keys_use_all_ids():
    assert [len({id_of(key, count) for key in range(count)}) for count in (FEW, 2 * STEP)] == [FEW, 2 * STEP - 1]


def test_the_first_machine_counts_from_0():
    assert [serial(1, started) for started in range(8)] == [*range(8)]

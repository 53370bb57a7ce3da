"""Which items of a call's runs reach the script's queues."""

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tasksprint.executor.runtime.delivered_items import ITEM_BYTES, SENDER_BYTES, DeliveredItems
from tasksprint.worker.current_call import Puts


class Script:
    def __init__(self, **options):
        self.record, self.queue = DeliveredItems(**options), ""

    def receive(self, spans, letter, sender=(1, 0)):
        self.queue += "" if self.record.is_repeated(sender, spans, ord(letter)) else letter
        self.record.add(sender, spans, ord(letter))

    def put(self, run, letters, sender=(1, 0)):
        for letter in letters:
            self.receive(run.spans(), letter, sender)
            run.count += 1

    def play(self, *runs):
        """In the text of a run, `|` saves a checkpoint, and `<` restores the latest."""
        saved = ()
        for text in runs:
            run = Puts()
            for step in text:
                if step == "|":
                    saved = run.spans()
                elif step == "<":
                    run.continue_from(saved)
                else:
                    self.put(run, step)
        return self.queue


@pytest.mark.parametrize(
    ("runs", "expected"),
    [
        (["aab"], "aab"),
        (["abc", "dcbae"], "abcde"),
        (["aa", "aaaaa"], "aaaaa"),
        (["ab", "xy"], "abxy"),
        (["ab|c", "<cde"], "abcde"),
        (["aa|a", "<aaa"], "aaaaa"),
        (["s<a|b", "s<bs"], "sabs"),
        (["<a|", "r<r"], "arr"),
        (["a|bc", "<c|", "<bcd"], "abccd"),
        (["a|b", "<|", "<ba"], "aba"),
        (["a|b|", "abc"], "abc"),
    ],
)
def test_a_delivered_item_cancels_one_equal_item_unless_it_came_before_the_checkpoint(runs, expected):
    assert Script().play(*runs) == expected


@given(st.data(), st.text("abc", max_size=12))
def test_each_item_arrives_once_however_the_runs_order_save_and_die(data, work):
    left, runs = work, []
    for _ in range(data.draw(st.integers(0, 4))):
        order = "".join(data.draw(st.permutations(left)))
        died = data.draw(st.integers(0, len(order)))
        saved = data.draw(st.integers(0, died))
        runs.append(f"<{order[:saved]}|{order[saved:died]}")
        left = order[saved:]
    assert Counter(Script().play(*runs, f"<{left}")) == Counter(work)


def test_runs_may_overlap():
    script, first, second = Script(), Puts(), Puts()
    for run, letters in [(first, "a"), (second, "ba"), (first, "bcc"), (second, "ccd"), (first, "d")]:
        script.put(run, letters)
    assert script.queue == "abccd"


def test_items_may_arrive_out_of_order_and_twice():
    script, run = Script(), Puts()
    early, run.count = run.spans(), 1
    for spans in (run.spans(), early, early, run.spans()):
        script.receive(spans, "a")
    assert script.queue == "aa"


def test_a_forgotten_call_repeats_its_items():
    script = Script(kept_bytes=2 * (SENDER_BYTES + ITEM_BYTES))
    for seed, letter in enumerate("abc", 1):
        script.put(Puts(), letter, (seed, 0))
    script.put(Puts(), "c", (3, 0))
    script.put(Puts(), "a", (1, 0))
    assert script.queue == "abca"

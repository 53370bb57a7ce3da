import json
import math

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.transcripts.replay import Conversation, conversations, line

from tasksprint.limits import JSON_DEPTH, LINE_BYTES
from tasksprint.sdk import plain
from tasksprint.sdk.plain import nested_too_deeply, unsafe_number
from tasksprint.wire import node_protocol
from tasksprint.wire.lines import Lines, LineTooLong
from tasksprint.wire.node_protocol import Done, FilePiece, InputFile, InputValue, NodeError, NodeProtocol


@pytest.mark.parametrize("conversation", conversations("node.jsonl"), ids=lambda each: each.name)
def test_the_transcript_is_accepted_or_rejected_as_recorded(conversation: Conversation) -> None:
    protocol = NodeProtocol()
    for who, message, error in conversation.turns:
        if who == "client":
            if message["type"] == "run":
                protocol.sent_run(message["task"])
        elif error:
            with pytest.raises(NodeError) as caught:
                protocol.receive(node_protocol.decode(line(message)))
            assert error in str(caught.value)
        else:
            protocol.receive(node_protocol.decode(line(message)))


def test_values_keep_their_text() -> None:
    text = b'{"type":"done","task":1,"result":{"a": {"x":1.50, "y":[ ]},"b":{"$file":"d/e"},"c":{"k":{"$file":"x"}}}}'
    message = node_protocol.decode(text)
    assert isinstance(message, Done)
    assert message.result == {"a": b'{"x":1.50, "y":[ ]}', "b": FilePiece("d/e"), "c": b'{"k":{"$file":"x"}}'}


def test_a_line_that_is_not_utf8_is_rejected() -> None:
    with pytest.raises(NodeError, match="not UTF-8"):
        node_protocol.decode(b'{"type":"log","text":"\xff"}')


def test_a_run_message_contains_all_fields() -> None:
    inputs = [InputValue("a", b'{"x": 1}'), InputFile('"b"', "/tmp/ü")]
    text = node_protocol.run(5, "map", b'{"p":1.0}', inputs, 255, "/tmp/5.2", attempt=2)
    assert text.endswith(b"\n")
    assert json.loads(text) == {
        "type": "run", "task": 5, "attempt": 2, "name": "map", "args": {"p": 1.0},
        "inputs": [{"key": "a", "value": {"x": 1}}, {"key": '"b"', "$file": "/tmp/ü"}],
        "seed": "00000000000000ff", "folder": "/tmp/5.2",
    }  # fmt: skip


def test_an_oversized_run_message_is_rejected_with_a_remedy() -> None:
    with pytest.raises(ValueError, match="return large pieces as files"):
        node_protocol.run(1, "map", b"null", [InputValue("a", b'"%b"' % (b"x" * LINE_BYTES))], 0, "/tmp")


@settings(max_examples=50)
@given(st.lists(st.binary(max_size=40).filter(lambda each: b"\n" not in each and each not in (b"", b"\r"))), st.data())
def test_lines_do_not_depend_on_how_the_stream_is_split(lines: list[bytes], data: st.DataObject) -> None:
    stream = b"".join(each + b"\n" for each in lines)
    reader, heard = Lines(), []
    while stream:
        cut = data.draw(st.integers(1, len(stream)))
        heard += reader.feed(stream[:cut])
        stream = stream[cut:]
    assert heard == lines
    assert reader.pending == b""


def test_an_overlong_line_is_rejected_before_it_is_buffered() -> None:
    reader = Lines(limit=100)
    assert reader.feed(b"x" * 100) == []
    with pytest.raises(LineTooLong, match="must write large results to a file"):
        reader.feed(b"x")
    assert reader.pending == b""


json_values = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(1 << 53), 1 << 53)
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
)


@pytest.mark.integration
@settings(max_examples=50)
@given(json_values)
def test_safe_numbers_pass(value: object) -> None:
    assert unsafe_number(json.dumps(value).encode()) == ""
    assert unsafe_number(json.dumps(value, ensure_ascii=False, indent=1).encode("utf-8", "replace")) == ""


@pytest.mark.slow
@settings(max_examples=50)
@given(json_values, st.integers(min_value=(1 << 53) + 1) | st.integers(max_value=-(1 << 53) - 1), json_values)
def test_unsafe_integers_are_found(before: object, number: int, after: object) -> None:
    assert "beyond 2^53" in unsafe_number(json.dumps([before, number, after]).encode())


@pytest.mark.parametrize("strings", [1, 31, 32, 33, 100])
@pytest.mark.parametrize("content", ["9" * 3_000 + "[" * 600, 'a"' * 1_500 + "9" * 20 + "\\"], ids=["plain", "escapes"])
def test_long_strings_neither_hide_nor_cause_a_problem(strings: int, content: str) -> None:
    def text(last: str) -> bytes:
        return f"[{json.dumps([content] * strings)},{last},{json.dumps(content)}]".encode()

    assert unsafe_number(text("1")) == nested_too_deeply(text("1")) == ""
    assert "beyond 2^53" in unsafe_number(text("9" * 20))
    assert "nested more than" in nested_too_deeply(text("[" * 600 + "]" * 600))


@pytest.mark.integration
def test_a_million_keys_are_refused_before_all_are_read() -> None:
    keys = b",".join(b'"k%d":1' % number for number in range(1_000_000))
    with pytest.raises(NodeError, match="a result has more than 10000 keys"):
        node_protocol.decode(b'{"type":"done","task":1,"result":{%b}}' % keys)
    assert node_protocol._keys_seen == [10_001]
    many = b",".join(b'"k%d":"%b"' % (number, b"x" * 40) for number in range(10_000))
    message = node_protocol.decode(b'{"type":"done","task":1,"result":{%b}}' % many)
    assert isinstance(message, Done)
    assert len(message.result) == 10_000


INFINITE = ["1e309", "-17976931348623159e292", f"1{'0' * 300}e50", f"{'1' * 30}.5E+280", "1e99999", f"{'9' * 15}e0294"]
FINITE = ["1e308", "-1.7e+308", f"{'9' * 14}e294", "12345678901234567.5", "1e-999", "9007199254740992", "[1e200]"]


@pytest.mark.parametrize("number", INFINITE)
def test_infinite_numbers_are_found(number: str) -> None:
    assert json.loads(number) in (math.inf, -math.inf)
    assert "infinite" in unsafe_number(f'{{"value":{number}}}'.encode())


@pytest.mark.parametrize("number", FINITE)
def test_large_finite_numbers_pass(number: str) -> None:
    assert unsafe_number(f'["1e999 9999999999999999999", {number}]'.encode()) == ""


@pytest.mark.parametrize("name", ["", ".", "..", "a/../b", "/a", "a//b", "a/", "a\0b", "x" * 900])
def test_unsafe_file_names_are_rejected(name: str) -> None:
    assert node_protocol.file_name_error(name)


@pytest.mark.parametrize("name", ["a", "a/b", "...", "ü", ".hidden", "a b"])
def test_safe_file_names_are_accepted(name: str) -> None:
    assert not node_protocol.file_name_error(name)


def nested(depth: int) -> bytes:
    return b"[" * depth + b"]" * depth


@pytest.mark.parametrize("depth", [JSON_DEPTH + 1, 900, 2_000, 1_000_000])
def test_a_value_nested_too_deeply_is_rejected(depth: int) -> None:
    with pytest.raises(NodeError, match=f"nested more than {JSON_DEPTH} deep"):
        node_protocol.decode(b'{"type":"done","task":1,"result":{"tree":%b}}' % nested(depth))


@pytest.mark.parametrize("head", [b'{"type":"log","text":"x","more":', b'{"type":"what","more":', b'{"more":', b""])
def test_deep_nesting_in_an_ignored_field_is_rejected(head: bytes) -> None:
    with pytest.raises(NodeError):
        node_protocol.decode(head + nested(1_000_000) + (b"}" if head else b""))


def test_a_value_at_the_depth_limit_passes_through_client_and_sdk() -> None:
    message = node_protocol.decode(b'{"type":"done","task":1,"result":{"tree":%b}}' % nested(JSON_DEPTH))
    assert isinstance(message, Done)
    tree = message.result["tree"]
    assert isinstance(tree, bytes)
    line = node_protocol.run(2, "t", tree, [InputValue("tree", tree)], 0, "/x")
    assert plain.dumps(json.loads(line)["args"]) == tree.decode()


def depth_of(value: object) -> int:
    inside = value.values() if isinstance(value, dict) else value if isinstance(value, list) else None
    return 0 if inside is None else 1 + max(map(depth_of, inside), default=0)


brackets = st.text('[]{}"\\x', max_size=6)


@given(
    st.recursive(brackets, lambda inner: st.lists(inner, max_size=4) | st.dictionaries(brackets, inner, max_size=4)),
    st.integers(0, 12),
)
def test_depth_is_measured_correctly_without_decoding(value: object, limit: int) -> None:
    text = json.dumps(value).encode()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(plain, "JSON_DEPTH", limit)
        patch.setattr(plain, "_STRETCH", 3)
        assert bool(plain.nested_too_deeply(text)) == (depth_of(value) > limit)

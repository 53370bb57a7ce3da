"""Tests of word counting and merging in both implementations, against Counter, each other, and malformed input."""

import random
import re
import zlib
from collections import Counter

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tasksprint.native import _pieces, pieces, pieces_plain

SPACES = b" \t\n\v\f\r"
IMPLEMENTATIONS = (_pieces, pieces_plain)
bits = st.sampled_from([b"a", b"b", b"ab", b"\0", b"\xff", b"word", b" ", b"\n", b"\t ", b"x" * 40])
texts = st.lists(st.one_of(bits, st.binary(max_size=20)), max_size=60).map(b"".join)


@pytest.fixture(params=IMPLEMENTATIONS, ids=["compiled", "plain"])
def implementation(request):
    return request.param


def expected(text):
    return Counter(re.findall(rb"[^ \t\n\v\f\r]+", text))


def counted(implementation, text, parts=1):
    counter = implementation.WordCounter()
    assert counter.feed(text, final=True) == len(text)
    return counter.parts(parts)


def unpacked(piece):
    unpacker = msgpack.Unpacker(raw=True, max_buffer_size=1 << 30)
    unpacker.feed(piece)
    return [tuple(record) for record in unpacker]


def merged(implementation, given_pieces, top=0, limit=1 << 20):
    merger = implementation.WordMerger(given_pieces, top=top)
    lines = bytearray()
    while block := merger.lines(limit):
        lines += block
    return bytes(lines), merger


def test_the_interface_uses_the_compiled_module():
    assert pieces.COMPILED
    assert pieces.WordCounter is _pieces.WordCounter


@pytest.mark.integration
@settings(max_examples=200, deadline=None)
@given(texts)
def test_counts_match_collections_counter(text):
    for implementation in IMPLEMENTATIONS:
        counter = implementation.WordCounter()
        counter.feed(text, final=True)
        wanted = expected(text)
        assert unpacked(counter.parts(1)[0]) == sorted(wanted.items())
        assert (counter.words, counter.distinct) == (wanted.total(), len(wanted))


@pytest.mark.integration
@settings(max_examples=100, deadline=None)
@given(texts, st.lists(st.integers(0, 400), max_size=6))
def test_counts_do_not_depend_on_block_boundaries(text, cuts):
    for implementation in IMPLEMENTATIONS:
        counter = implementation.WordCounter()
        rest = b""
        edges = sorted(min(cut, len(text)) for cut in cuts)
        for begin, end in zip([0, *edges], edges, strict=False):
            block = rest + text[begin:end]
            done = counter.feed(block)
            rest = block[done:]
            assert not any(byte in SPACES for byte in rest)
        counter.feed(rest + text[edges[-1] if edges else 0 :], final=True)
        assert counter.parts(3) == counted(implementation, text, 3)


@pytest.mark.integration
@settings(max_examples=200, deadline=None)
@given(st.lists(st.one_of(texts, st.text(max_size=200))), st.one_of(st.none(), st.text("ab ,\n\0", min_size=1)))
def test_words_are_counted_in_texts_and_bytes(given_texts, separators):
    between = SPACES if separators is None else separators.encode()
    wanted = Counter()
    for text in given_texts:
        data = text if isinstance(text, bytes) else text.encode("utf-8", "surrogateescape")
        found = re.split(b"[%b]" % re.escape(between), data)
        wanted.update(word.decode("utf-8", "surrogateescape") for word in found if word)
    for implementation in IMPLEMENTATIONS:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(pieces, "WordCounter", implementation.WordCounter)
            assert dict(pieces.count_words(given_texts, separators)) == wanted
            patch.setattr(pieces, "HELD_WORDS", 1)
            again = Counter()
            for word, count in pieces.count_words(given_texts, separators):
                again[word] += count
            assert again == wanted


def test_count_words_accepts_a_single_string_and_only_ascii_separators():
    assert list(pieces.count_words("b a b")) == [("a", 1), ("b", 2)]
    for separators in ("", "–"):
        with pytest.raises(ValueError, match="separators must be one or more ASCII characters"):
            list(pieces.count_words("a", separators))


@pytest.mark.integration
@pytest.mark.parametrize("length", [1, 7, 8, 9, 14, 15, 16, 17, 31, 32, 63, 64, 65, 255, 256, 65_535, 65_536, 3 << 20])
def test_words_of_every_length_are_counted_at_every_offset(implementation, length):
    word = bytes(1 + i % 8 for i in range(length))
    for before in (0, 1, 5, 62, 63, 64, 65):
        text = b" " * before + word + b" " + word + b"\n" + word
        assert unpacked(counted(implementation, text)[0]) == [(word, 3)]


def test_each_byte_is_a_word_or_a_space(implementation):
    for byte in range(256):
        text = b"a" + bytes([byte]) + b"b"
        wanted = [(b"a", 1), (b"b", 1)] if byte in SPACES else [(text, 1)]
        assert unpacked(counted(implementation, text)[0]) == wanted


def test_words_that_differ_in_zero_bytes_only_are_different(implementation):
    words = [b"\0" * n for n in range(1, 20)]
    assert unpacked(counted(implementation, b" ".join(words))[0]) == [(word, 1) for word in words]


def test_a_words_partition_follows_from_its_crc32(implementation):
    source = random.Random(1)
    words = [source.randbytes(source.randint(1, 20)).translate(None, SPACES) or b"x" for _ in range(2_000)]
    written = counted(implementation, b" ".join(words), 7)
    for part, piece in enumerate(written):
        found = [word for word, _ in unpacked(piece)]
        assert found == sorted(found)
        assert all(zlib.crc32(word) * 7 >> 32 == part for word in found)
    assert sum((Counter(dict(unpacked(piece))) for piece in written), Counter()) == Counter(words)


def test_both_implementations_write_the_same_bytes():
    source = random.Random(2)
    stems = [source.randbytes(8).translate(None, SPACES) for _ in range(20)]  # Many words share these prefixes.
    text = b" ".join(source.choice(stems) + source.randbytes(source.randint(0, 9)) for _ in range(20_000))
    assert counted(_pieces, text, 5) == counted(pieces_plain, text, 5)


def test_counts_of_every_size_survive(implementation):
    counts = [1, 127, 128, 255, 256, 65_535, 65_536, (1 << 32) - 1, 1 << 32, (1 << 63) + 5]
    piece = b"".join(msgpack.packb([b"w%02d" % i, count]) for i, count in enumerate(counts))
    lines, merger = merged(implementation, [piece])
    assert lines == b"".join(b"w%02d\t%d\n" % (i, count) for i, count in enumerate(counts))
    assert merger.words == sum(counts)


def test_the_tables_grow(implementation):
    words = [b"%d" % i for i in range(30_000)] + [b"long-word-number-%d" % i for i in range(3_000)]
    piece = counted(implementation, b"\n".join(words))[0]
    assert unpacked(piece) == sorted((word, 1) for word in words)


@pytest.mark.integration
@settings(max_examples=100, deadline=None)
@given(st.lists(texts, max_size=6), st.integers(0, 8), st.sampled_from([1, 40, 1 << 20]))
def test_merging_adds_up(several, top, limit):
    total = sum((expected(text) for text in several), Counter())
    for implementation in IMPLEMENTATIONS:
        lines, merger = merged(implementation, [counted(implementation, text)[0] for text in several], top, limit)
        assert lines == b"".join(b"%s\t%d\n" % item for item in sorted(total.items()))
        assert merger.top() == sorted(total.items(), key=lambda item: (-item[1], item[0]))[:top]
        assert (merger.words, merger.distinct) == (total.total(), len(total))


def test_blocks_of_lines_respect_the_size_limit(implementation):
    piece = counted(implementation, b" ".join(b"%06d" % i for i in range(1_000)) + b" " + b"9" * 500)[0]
    merger = implementation.WordMerger([piece])
    blocks = []
    while block := merger.lines(100):
        blocks.append(block)
    assert all(len(block) <= 100 for block in blocks[:-1])
    assert blocks[-1] == b"9" * 500 + b"\t1\n"


def test_empty_input_gives_empty_output(implementation):
    assert counted(implementation, b"") == [b""]
    assert counted(implementation, b" \n\t ", 2) == [b"", b""]
    assert merged(implementation, [])[0] == b""
    assert merged(implementation, [b"", b""])[0] == b""


GOOD = msgpack.packb([b"good", 1])


@pytest.mark.parametrize(
    ("bad", "reason"),
    [
        (b"\x93", "a record is not a two-element array"),
        (b"garbage", "a record is not a two-element array"),
        (b"\x92", "a record is truncated"),
        (b"\x92\xc4", "a record is truncated"),
        (b"\x92\xc4\x05hi", "a record is truncated"),
        (b"\x92\xc6\xff\xff\xff\xff", "a record is truncated"),
        (b"\x92\xc4\x02hi", "a record is truncated"),
        (b"\x92\xc4\x02hi\xcd\x01", "a record is truncated"),
        (b"\x92\xa2hi\x01", "the word is not of type bin"),
        (b"\x92\xc4\x02hi\xff", "the count is not of type uint"),
        (b"\x92\xc4\x02hi\xd0\x01", "the count is not of type uint"),
        (b"\x92\xc4\x02hi\x00", "a count is 0"),
        (b"\x92\xc4\x00\x01", "a word is empty"),
        (b"\x92\xc4\x04good\x01", "words are not in ascending order"),
        (b"\x92\xc4\x03abc\x01", "words are not in ascending order"),
        (b"\x92\xc4\x03x y\x01", "a word contains whitespace"),
    ],
)
def test_a_malformed_piece_is_rejected_with_its_index_and_offset(implementation, bad, reason):
    with pytest.raises(
        ValueError, match=re.escape(f"piece 1 is not a valid list of word counts: {reason} (byte {len(GOOD)})")
    ):
        merged(implementation, [GOOD, GOOD + bad])


def test_counts_that_do_not_fit_are_refused(implementation):
    piece = msgpack.packb([b"much", (1 << 64) - 1])
    with pytest.raises(ValueError, match="does not fit in 64 bits"):
        merged(implementation, [piece, piece])


def outcome(implementation, given_pieces):
    try:
        return merged(implementation, given_pieces, top=3)[0]
    except ValueError as error:
        return str(error)


@pytest.mark.integration
@settings(max_examples=300, deadline=None)
@given(st.binary(max_size=40), st.integers(0, 60), st.integers(0, 60))
def test_both_implementations_treat_arbitrary_bytes_the_same(noise, place, cut):
    piece = counted(pieces_plain, b"some words of a text, some of them twice")[0]
    head, tail = piece[:place] + noise, piece[place:]
    for changed in (noise, piece[:cut], head + tail, head + tail[len(noise) :]):
        assert outcome(_pieces, [changed]) == outcome(pieces_plain, [changed])


def test_a_merger_keeps_raising_after_a_malformed_piece(implementation):
    merger = implementation.WordMerger([GOOD + b"\x92\xc4\x04hood\x01" + b"\x92"])
    for _ in range(2):
        with pytest.raises(ValueError, match="a record is truncated"):
            merger.lines()


def test_arguments_are_checked(implementation):
    counter = implementation.WordCounter()
    for parts in (0, 65_537):
        with pytest.raises(ValueError, match="parts must be between 1 and 65,536"):
            counter.parts(parts)
    with pytest.raises(ValueError, match="at most 10,000"):
        implementation.WordMerger([], top=10_001)
    with pytest.raises(TypeError):
        counter.feed("text")
    with pytest.raises(TypeError):
        implementation.WordMerger(["text"])


def test_buffers_of_any_kind_are_read_in_place():
    text = bytearray(b"to be or not to be")
    counter = _pieces.WordCounter()
    counter.feed(memoryview(text)[3:], final=True)
    assert counter.words == 5
    text += b"the buffer is released: it can grow"

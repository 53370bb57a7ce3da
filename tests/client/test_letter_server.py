"""A client sends letters as they are posted, and touches nothing outside their directory."""

import asyncio
import os

import pytest

from tasksprint.client.data import letter_server
from tasksprint.wire import letters
from tasksprint.wire.messages import ExchangeLetters


@pytest.fixture
def mail(tmp_path):
    (folder := tmp_path / "job" / "tasks" / "mail").mkdir(parents=True)
    return folder


def replies(mail, files=(), then=lambda server: None, wait_s=0, *, collects=True):
    """Return the replies to one request. None stands for one that reports an error."""
    sent = []

    async def run():
        server = letter_server.LetterServer(lambda job: mail.parents[1], lambda _, __, data: sent.append(data))
        server.requested(1, ExchangeLetters(1, "job", files, collects))
        then(server)
        await asyncio.sleep(wait_s)

    asyncio.run(run())
    return [letters.decode(data) if data else None for data in sent]


def test_a_request_is_answered_when_its_job_posts_a_letter(mail):
    def post(job):
        return lambda server: ((mail / "b.letter").write_bytes(b"second"), server.posted(job))

    (mail / "a.letter").write_bytes(b"accepted")
    assert replies(mail, [("a.letter", None)], post("other")) == []
    assert replies(mail, [("b.letter", None)], post("job"))[0].letters == {"b": b"second"}


def test_a_request_without_letters_is_answered_after_a_while(mail, monkeypatch):
    monkeypatch.setattr(letter_server, "HOLD_S", 0)
    mail.rmdir()
    assert replies(mail, wait_s=0.01) == [letters.FoundLetters({})]
    assert replies(mail, then=lambda server: server.forget(1), wait_s=0.01) == []


@pytest.mark.parametrize("excess", [0, 1])
def test_a_large_letter_is_left_for_a_task(mail, excess):
    for name in "ab":
        (mail / f"{name}.letter").write_bytes(bytes(letters.DIRECT_BYTES + excess))
    (found,) = replies(mail)
    assert (list(found.letters), found.has_larger) == (([], True) if excess else (["a"], False))


def test_links_and_pipes_of_a_job_are_not_followed(mail, tmp_path):
    (secret := tmp_path / "secret.letter").write_bytes(b"secret")
    os.mkfifo(mail / "pipe.letter")
    assert replies(mail)[0].letters == {}
    (mail / "link.letter").symlink_to(secret)
    assert replies(mail) == [None]
    assert replies(mail, [("link.letter", b"answer")], collects=False) == [letters.FoundLetters({})]
    assert replies(mail, [("../../../secret.letter", None)], collects=False) == [None]
    mail.rename(mail.with_name("moved"))
    mail.symlink_to(tmp_path)
    assert replies(mail, [("secret.letter", b"answer")]) == [None]
    assert secret.read_bytes() == b"secret"

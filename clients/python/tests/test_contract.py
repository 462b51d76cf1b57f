"""Runs the server's contract cases through `Store` and `MemoryStore`.

Other commands go through redis-py, only for their effect. `MemoryStore` skips the cases that need such an effect.
Cases with transactions do not apply.
"""

import re
from collections import defaultdict, deque
from contextlib import suppress
from datetime import UTC, datetime, timedelta

import pytest
import redis
from support import LONG, PATIENCE, ROOT, until

from idemd import Abandoned, Acquired, Completed, MemoryStore, Record, Store, StoreError

TOKEN = re.compile(r'"([^"]*)"(?:\*(\d+))?|([^\s,]+)')
FILES = "abort age begin complete errors extend fence hold keep label repeat restart results retryable"
VALUED_OPTIONS = {"hold": "hold_ms", "age": "age_ms", "repeat": "repeat_ms", "name": "name", "note": "note"}
EFFECT = re.compile(r"> (SET|HSET|DEL|PERSIST|PEXPIRE|SELECT|IDEM .* TTL) ", re.IGNORECASE)


def cases(*, with_effects):
    for name in FILES.split():
        for case in (ROOT / f"protocol/testdata/contract/{name}.case").read_text().split("\n== ")[1:]:
            title, *lines = case.splitlines()
            if "> MULTI" not in lines and (with_effects or not EFFECT.search(case)):
                yield pytest.param([line for line in lines if line and line[0] != "#"], id=f"{name}: {title}")


def tokens(text):
    return [
        (quoted or bare).encode().decode("unicode_escape").encode("latin-1") * int(count or 1)
        for quoted, count, bare in TOKEN.findall(text)
    ]


def number(text):
    """An invalid integer stays text, so that the store rejects it."""
    return int(text) if re.fullmatch(rb"-?[1-9]\d*|0", text) else text


def begin_options(words):
    """Returns `None` for words that the method `begin` cannot express."""
    options, words = {}, iter(words)
    for word in (each.decode().lower() for each in words):
        name, value = (VALUED_OPTIONS[word], next(words, None)) if word in VALUED_OPTIONS else (word, True)
        if word not in (*VALUED_OPTIONS, "keep", "sliding", "retryable", "fence") or name in options or value is None:
            return None
        options[name] = number(value) if name.endswith("_ms") else value
    return options


def send(store, command):
    """Returns `None` if the store has no method for the command."""
    if command[0].upper() != b"IDEM" or len(command) < 5:
        return None
    _, key, action, fingerprint, owner, *rest = command
    match action.upper(), *rest:
        case b"BEGIN", ttl, *words if (options := begin_options(words)) is not None:
            return store.begin(key, fingerprint, owner, number(ttl), **options)
        case b"COMPLETE", result:
            return store.complete(key, fingerprint, owner, result)
        case (b"ABORT",):
            return store.abort(key, fingerprint, owner)
        case b"EXTEND", b"HOLD", hold:
            return store.extend(key, fingerprint, owner, number(hold))


def check(reply, pattern):
    match reply:
        case None:
            pass
        case StoreError():
            assert pattern[0] in "-!" and not reply.transient and not reply.reply_lost
            assert all(part.strip() in str(reply) for part in pattern[1:].removeprefix("ERR").split("…"))
        case bool():
            assert pattern == f":{reply:d}"
        case Completed(result):
            assert tokens(pattern[1:-1]) == [b"completed", result]
        case Abandoned(owner, since):
            since_ms = b"%d" % round(since.timestamp() * 1000)
            assert tokens(pattern[1:-1]) in ([b"abandoned", owner, b"any"], [b"abandoned", owner, since_ms])
        case Acquired(int()):
            assert pattern == '["acquired", any]'
        case _:
            assert pattern == f'["{type(reply).__name__.lower()}"]'


def run(lines, open_store, *, plain, restart, wait_for_expiry):
    store, replies = open_store(0), defaultdict(deque)
    for line in lines:
        word, _, rest = line.partition(" ")
        if word == "restart":
            restart()
            store = open_store(0)
        elif word == "until-expired":
            wait_for_expiry(rest)
        elif word.endswith("<"):
            check(replies[word[:-1]].popleft(), rest)
        elif rest.startswith("SELECT"):
            store = open_store(int(rest.split()[1]))
            replies[word[:-1]].append(None)
        else:
            assert word.endswith(">")
            try:
                reply = send(store, tokens(rest))
            except StoreError as error:
                reply = error
            if reply is None:
                with suppress(redis.ResponseError):
                    plain(*tokens(rest))
            replies[word[:-1]].append(reply)


@pytest.mark.parametrize("protocol", [2, 3] if LONG else [2])
@pytest.mark.parametrize("lines", list(cases(with_effects=True)))
def test_store(server, lines, protocol):
    run(
        lines,
        lambda db: Store(server.url, db=db, protocol=protocol, decode_responses=True, timeout=60),
        plain=server.redis.execute_command,
        restart=lambda: server.stop() or server.start(),
        wait_for_expiry=lambda key: until(lambda: not server.redis.exists(key)),
    )


@pytest.mark.parametrize("lines", list(cases(with_effects=False)))
def test_memory_store(lines):
    store = MemoryStore()

    def advance(key):
        while key.encode() in store._records:
            store.advance(0.001)

    run(lines, lambda _: store, plain=lambda *_: None, restart=lambda: None, wait_for_expiry=advance)


@pytest.mark.parametrize("kind", ["RESP2", "RESP3", "memory"])
def test_inspect(server, kind):
    store = MemoryStore() if kind == "memory" else Store(server.url, protocol=int(kind[-1]), decode_responses=True)
    an_hour_ago = datetime.now(UTC) - timedelta(hours=1)
    assert store.inspect(b"missing") is None
    store.begin(b"plain", b"f", b"o", 600_000)
    assert store.inspect(b"plain") == Record(is_pending=True, owner=b"o", created_at=None)
    for key, ttl_ms, owner in [(b"kept", 86_400_000, b"o"), (b"forgotten", 600_000, b"o-forgotten")]:
        store.begin(key, b"f", b"o", ttl_ms, 60_000, keep=True, age_ms=3_600_000)
        record = store.inspect(key)
        assert (record.is_pending, record.owner) == (True, owner)
        assert abs(record.created_at - an_hour_ago) < timedelta(seconds=PATIENCE)
    store.begin(b"named", b"f", b"o", 600_000, name=b"charge", note=b"trace=%s order \xff" % (b"a" * 32))
    assert store.inspect(b"named") == Record(True, b"o", None, "charge", "order \ufffd", "a" * 32)
    store.complete(b"named", b"f", b"o", b"result")
    assert store.inspect(b"named") == Record(is_pending=False, owner=b"o", created_at=None)
    store.complete(b"kept", b"f", b"o", b"result")
    assert store.inspect(b"kept") == Record(is_pending=False, owner=b"o", created_at=None)
    store.abort(b"forgotten", b"f", b"o-forgotten")
    assert store.inspect(b"forgotten") is None

"""Runs the server's contract cases through `Store`.

Other commands go through redis-py, only for their effect. Cases with transactions do not apply.
"""

import re
from collections import defaultdict, deque
from contextlib import suppress

import pytest
import redis
from support import LONG, ROOT, until

from idemd import Abandoned, Completed, Store, StoreError

TOKEN = re.compile(r'"([^"]*)"(?:\*(\d+))?|([^\s,]+)')


def cases():
    for name in ["abort", "begin", "complete", "errors", "hold", "restart", "results", "retryable"]:
        for case in (ROOT / f"protocol/testdata/contract/{name}.case").read_text().split("\n== ")[1:]:
            title, *lines = case.splitlines()
            if "> MULTI" not in lines:
                yield pytest.param([line for line in lines if line and line[0] != "#"], id=f"{name}: {title}")


def tokens(text):
    return [
        (quoted or bare).encode().decode("unicode_escape").encode("latin-1") * int(count or 1)
        for quoted, count, bare in TOKEN.findall(text)
    ]


def send(store, plain, command):
    match command:
        case [b"IDEM", key, b"BEGIN", fingerprint, owner, ttl]:
            return store.begin(key, fingerprint, owner, ttl)
        case [b"IDEM", key, b"BEGIN", fingerprint, owner, ttl, b"HOLD", hold]:
            return store.begin(key, fingerprint, owner, ttl, hold)
        case [b"IDEM", key, b"BEGIN", fingerprint, owner, ttl, b"RETRYABLE"]:
            return store.begin(key, fingerprint, owner, ttl, retryable=True)
        case [b"IDEM", key, b"BEGIN", fingerprint, owner, ttl, b"HOLD", hold, b"RETRYABLE"]:
            return store.begin(key, fingerprint, owner, ttl, hold, retryable=True)
        case [b"IDEM", key, b"COMPLETE", fingerprint, owner, result]:
            return store.complete(key, fingerprint, owner, result)
        case [b"IDEM", key, b"ABORT", fingerprint, owner]:
            return store.abort(key, fingerprint, owner)
    with suppress(redis.ResponseError):
        plain.execute_command(*command)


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
        case _:
            assert pattern == f'["{type(reply).__name__.lower()}"]'


@pytest.mark.parametrize("protocol", [2, 3] if LONG else [2])
@pytest.mark.parametrize("lines", list(cases()))
def test_case(server, lines, protocol):
    def select(db):
        return Store(server.url, db=db, protocol=protocol, decode_responses=True, timeout=60)

    store, replies = select(0), defaultdict(deque)
    for line in lines:
        word, _, rest = line.partition(" ")
        if word == "restart":
            server.stop()
            server.start()
            store = select(0)
        elif word == "until-expired":
            until(lambda key=rest: not server.redis.exists(key))
        elif word.endswith("<"):
            check(replies[word[:-1]].popleft(), rest)
        elif rest.startswith("SELECT"):
            store = select(int(rest.split()[1]))
            replies[word[:-1]].append(None)
        else:
            assert word.endswith(">")
            try:
                replies[word[:-1]].append(send(store, server.redis, tokens(rest)))
            except StoreError as error:
                replies[word[:-1]].append(error)

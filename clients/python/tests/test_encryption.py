"""An application's own key ring, and the HTTP adapters with a key file."""

import asyncio
import json
from types import SimpleNamespace

import flask
import pytest
from asgi_client import ADA, FINGERPRINT, KEY, call, check, layer, raw
from starlette.requests import Request
from support import VECTORS, example, never

import idemd
from idemd import AsyncExecutor, Executor, MemoryStore
from idemd._http._problems import Problem
from idemd._key_ring import FileKeyRing
from idemd.asgi import OperationKey, operation_key
from idemd.flask import Policy, idempotent


@pytest.fixture
def key_file(tmp_path):
    def write(**changes):
        (tmp_path / "keys.json").write_text(json.dumps(VECTORS["encryption"]["key_file"] | changes))
        return tmp_path / "keys.json"

    return write


@pytest.mark.parametrize("saved", VECTORS["encryption"]["saved_key_files"], ids=lambda saved: saved["name"])
def test_a_key_file_as_an_editor_saves_it(tmp_path, saved):
    (path := tmp_path / "keys").write_bytes(bytes.fromhex(saved["bytes"]))
    if not saved["error"]:
        assert FileKeyRing(path).fingerprint_secret == b"\xab" * 32
        return
    with pytest.raises(idemd.InvalidError, match=saved["error"]) as raised:
        FileKeyRing(path)
    assert str(path) in str(raised.value)
    # An error tracker can show each exception of the chain with its arguments.
    error = raised.value
    while error:
        assert not isinstance(error, UnicodeError) and "abab" not in repr(error)
        error = error.__context__


def test_a_key_per_customer(server):
    vault = {"fingerprints": bytes(32), "ada": b"a" * 32, "bob": b"b" * 32, "short": b"c"}
    exec(example("customer_keys.py", server.url), module := {"vault": vault})
    once = module["once"]
    assert [once.run_once(f"{name}/1", lambda: 1) for name in ("ada", "bob")] == [1, 1]
    vault["ada"] = None
    assert once.run_once("bob/1", never) == 1
    for name, error in [("ada", idemd.KeyDestroyedError), ("eve", idemd.KeyUnavailableError), ("short", ValueError)]:
        with pytest.raises(error):
            once.run_once(f"{name}/1", never)
    assert server.redis.dbsize() == 2


def test_only_asyncio_accepts_an_async_ring():
    async def current(key):
        return "id", bytes(32)

    ring = SimpleNamespace(fingerprint_secret=bytes(32), current=current, lookup=lambda _: asyncio.sleep(0, bytes(32)))
    once = AsyncExecutor(MemoryStore(), prefix="t:", key_ring=ring)
    assert [asyncio.run(once.run_once("k", work)) for work in (lambda: asyncio.sleep(0, 1), never)] == [1, 1]
    for wrong in (ring, "keys.json"):
        with pytest.raises(idemd.InvalidError, match="key_ring"):
            Executor(MemoryStore(), prefix="t:", key_ring=wrong)


def test_the_limit_includes_the_overhead(key_file):
    once, most = Executor(MemoryStore(), prefix="t:", key_file=key_file()), 4 * 2**20 - 54 - len('"2026-12"')
    assert len(once.run_once("a", lambda: "x" * most)) == most
    with pytest.raises(idemd.UnstorableError, match="expected at most"):
        once.run_once("b", lambda: "x" * (most + 1))


def test_the_adapters_share_encrypted_records(key_file):
    store = MemoryStore()
    server = SimpleNamespace(url=store)
    assert call(layer(server, raw(201, body=b"secret"), key_file=key_file())).status == 201
    assert b"secret" not in store._records[KEY.encode()].result

    app = flask.Flask(__name__)
    policy = Policy(store, namespace="shop", principal=lambda _: ADA, scope=lambda _: "acme", key_file=key_file())
    app.post("/payments")(idempotent(policy)(never))
    assert app.test_client().post("/payments", headers={"Idempotency-Key": "8e03978e"}).data == b"secret"

    for old, problem in [
        ({}, Problem.STORE_UNAVAILABLE),
        ({"2026-12": None}, Problem.ENVELOPE_MALFORMED),
        ({"2026-12": "ab" * 32}, Problem.ENVELOPE_MALFORMED),
    ]:
        check(call(layer(server, never, key_file=key_file(current="new", keys={"new": "ab" * 32, **old}))), problem)
    store.advance(86_400)
    assert call(layer(server, raw(202), key_file=key_file())).status == 202


@pytest.mark.parametrize("is_plain_record", [False, True])
def test_derive_uses_the_stored_fingerprint_and_the_owner_has_both_marks(server, key_file, is_plain_record):
    derived = []

    async def handler(scope, receive, send):
        derived.append(operation_key(Request(scope)).derive("bank"))
        await raw(201)(scope, receive, send)

    def resolve(request, abandoned):
        derived.append(abandoned.derive("bank"))
        return idemd.RunAgain()

    if is_plain_record:
        server.abandon(KEY, FINGERPRINT)
    call(layer(server, handler, key_file=key_file(), allow_plaintext=True, resolve_abandoned=resolve))
    record = server.inspect(KEY)
    assert (record["fingerprint"].decode() == FINGERPRINT) == is_plain_record
    assert derived == [OperationKey(KEY, record["fingerprint"].decode()).derive("bank")] * (1 + is_plain_record)
    assert record["owner"].decode().startswith(f"idemd1:{VECTORS['encryption']['owner_mark']}http-")

"""The middleware around Starlette routes, and its compatibility with the Rust layer."""

import asyncio
import gzip
import json
import time
import uuid
from types import SimpleNamespace

import brotli
import pytest
import zstandard
from asgi_client import ADA, FINGERPRINT, KEY, call, check, golden, layer, policy, raw, request
from fastapi import FastAPI
from starlette.applications import Starlette
from starlette.background import BackgroundTask
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.middleware.base import BaseHTTPMiddleware
from starlette.middleware.gzip import GZipMiddleware
from starlette.responses import FileResponse, JSONResponse, Response, StreamingResponse
from starlette.routing import Mount, Route
from support import PATIENCE, ROOT, VECTORS, example, lose_command, never, until

from idemd import Completed, InvalidError, MemoryStore, RunAgain
from idemd._http._keys import hash_fields
from idemd._http._problems import _TITLES, Problem
from idemd._http._response import Response as Stored
from idemd.asgi import IdempotencyMiddleware, OperationKey, Principal, operation_key, storage_key


def test_golden_keys_and_fingerprints(server):
    headers = [("content-type", "application/json")]
    call(layer(server, raw(200)), "/payments?dry=1", headers=headers, chunks=[b'{"amo', b"", b'unt":5}'])
    assert server.inspect(KEY)["fingerprint"].decode() == golden("fingerprint-full.hex")
    assert storage_key("shop", ADA, "acme", "8e03978e") == KEY
    minimal = Principal("", "", "x")
    call(layer(server, raw(200), namespace="n", principal=lambda _: minimal, scope=lambda _: "é"), key=r'"\"\\"')
    assert server.state(golden("storage-key-bytes.txt")) == "completed"
    # ASGI cannot express this vector's empty query.
    assert hash_fields("DELETE", "/a%2Fb/", "", "", b"\0\xff\r\n", "n", *minimal, "é") == golden(
        "fingerprint-bytes.hex"
    )
    for case in VECTORS["http_derived"]:
        assert OperationKey(case["key"], case["fingerprint"]).derive(case["name"]) == case["derived"]


FULL = [(b"last-modified", b"Wed, 21 Oct 2015 07:28:00 GMT"), (b"content-language", b"en"), (b"ETag", b'"1"')]
FULL += [(b"content-language", b"de"), (b"content-type", b"application/json")]


@pytest.mark.parametrize(
    ("name", "app"),
    [
        ("full", raw(201, FULL, b'{"a":1}')),
        ("empty", raw(204, [(b"content-length", b"1")], b"x")),
        ("bytes", raw(599, [(b"content-type", b"text/csv; charset=iso-8859-1")], b"\0\xff\r\n")),
    ],
)
def test_golden_envelopes(server, name, app):
    states = []
    first = call(layer(server, app), sent=lambda: states.append(server.state(KEY)))
    assert set(states) == {"completed"}
    assert server.redis.execute_command("IDEM", KEY, "BEGIN", FINGERPRINT, "o", 1)[1].hex() == golden(
        f"envelope-{name}.hex"
    )
    replay = call(layer(server, never))
    assert replay.headers.pop("idempotent-replayed") == "true"
    assert (replay.status, replay.headers, replay.body) == (first.status, first.headers, first.body)


def test_problem_documents_match_the_rust_layer(server):
    source = (ROOT / "clients/rust-http/src/problem.rs").read_text()
    # The Rust layer knows no transactions.
    for problem in set(Problem) - {Problem.ROLLED_BACK}:
        named = [problem.type_suffix, _TITLES[problem.type_suffix]] if problem.type_suffix else []
        assert all(f'"{text}"' in source for text in [problem.detail, *named]), problem
    assert call(layer(server, never), key=None).body == (
        b'{"type":"urn:idem:http:problem:missing-or-invalid","title":"Idempotency-Key is missing or invalid",'
        b'"status":400,"detail":"Send one Idempotency-Key header.",'
        b'"error":{"type":"idempotency_error","message":"Send one Idempotency-Key header."}}'
    )
    for problem, kind in [(Problem.METHOD, "invalid_request_error"), (Problem.STORE_UNAVAILABLE, "api_error")]:
        assert json.loads(problem.document(problem.status, "", "Key"))["error"]["type"] == kind


@pytest.mark.parametrize(
    ("problem", "options", "arguments"),
    [
        (Problem.METHOD, {"principal": never}, {"method": "GET"}),
        (Problem.UNAUTHENTICATED, {"principal": lambda _: None}, {"key": None}),
        (Problem.UNAUTHENTICATED, {"principal": lambda _: Principal("a", "b", "")}, {}),
        (Problem.UNAUTHENTICATED, {"principal": lambda _: ""}, {}),
        (Problem.PRINCIPAL, {"principal": lambda _: Principal("", "", "é" * 4097)}, {}),
        (Problem.SCOPE, {"scope": lambda _: ""}, {}),
        (Problem.KEY_MISSING, {}, {"key": None, "chunks": [None]}),
        (Problem.KEY_REPEATED, {}, {"headers": [("idempotency-key", "a")]}),
        *[(Problem.KEY_EMPTY, {}, {"key": key}) for key in ["", '""']],
        *[(Problem.KEY_INVALID, {}, {"key": key}) for key in ["a b", "é", "k" * 256, '"', '"a"b', r'"\n"', "a\n"]],
        (Problem.PATH, {}, {"target": "/" * 8193}),
        (Problem.QUERY, {}, {"target": "/?" + "q" * 8193}),
        (Problem.CONTENT_TYPE_REPEATED, {}, {"headers": [("content-type", "a")] * 2}),
        (Problem.REQUEST_TOO_LARGE, {}, {"chunks": [bytes(65536), b"x", b"y"]}),
        *[(Problem.REQUEST_LENGTH, {}, {"headers": [("content-length", n)], "chunks": [b"x"]}) for n in ["0", "+1"]],
        *[(Problem.BODY_READ, {}, {"headers": [("content-length", "2")], "chunks": [rest]}) for rest in [b"", b"x"]],
        (Problem.LENGTH_REQUIRED, {}, {"headers": [("transfer-encoding", "chunked")]}),
        (Problem.REQUEST_BROKEN, {}, {"chunks": [b"x", None]}),
    ],
)
def test_invalid_requests_leave_no_record(server, problem, options, arguments):
    check(call(layer(server, never, **options), **arguments), problem)
    assert server.redis.dbsize() == 0


def test_invalid_options(server):
    invalid = {"namespace": "", "hold": 86_401, "max_request_bytes": 0, "profile": "IETF", "replay_header": "ETag"}
    for name, value in invalid.items():
        with pytest.raises(ValueError, match=name):
            policy(server, **{name: value})
    for prefix in ("", "a b", "a{", "a}", "é", "p" * 129):
        with pytest.raises(InvalidError, match="key_prefix"):
            policy(server, key_prefix=prefix)
    for errors in (OSError, [OSError()], ["OSError"]):
        with pytest.raises(InvalidError, match="no_effect_for"):
            policy(server, no_effect_for=errors)
    for name in [*VECTORS["replay_headers"]["refused"], "idemd-error"]:
        with pytest.raises(ValueError, match=f"replay_headers contains {name.upper()!r}"):
            policy(server, replay_headers=[name.upper()])
    with pytest.raises(ValueError, match="x-again"):
        policy(server, replay_header="X-Again", replay_headers=["x-again"])
    for name in VECTORS["key_header"]["refused"]:
        with pytest.raises(ValueError, match="key_header"):
            policy(server, key_header=name)
    for name in ("key_header", "key_required"):
        assert getattr(policy(server), name) == VECTORS["defaults"][name]
    assert "secret" not in repr(policy(SimpleNamespace(url="redis://ada:secret@localhost")))


@pytest.mark.parametrize("case", VECTORS["replay_headers"]["cases"])
def test_replay_headers(server, case):
    headers = [(name.encode(), value.encode()) for name, value in case["response"]]
    # The vectors have the status 201, with which an adapter would add `Location` to their names.
    call(layer(server, raw(402, headers, b"ok"), replay_headers=case["names"]))
    envelope = case["envelope"].replace(f"{201:04x}", f"{402:04x}", 1)
    assert server.redis.execute_command("IDEM", KEY, "BEGIN", FINGERPRINT, "o", 1)[1].hex() == envelope
    assert call(layer(server, never, replay_header=None)).pairs == [*case["replayed"], ["content-length", "2"]]


def test_an_extra_header_counts_with_its_name_and_yields_to_the_marker(server):
    for size, status in [(8189, 201), (8190, 500)]:
        app = layer(server, raw(201, [(b"x-a", b"v" * size)]), replay_headers=["X-A"])
        assert call(app, key=str(size)).status == status
    assert call(layer(server, never, replay_header="X-A"), key="8189").pairs[:-1] == [["x-a", "true"]]


def test_key_header(server):
    app = layer(server, raw(201), key_header="X-Request-Key")
    refusal = call(app).body
    assert (refusal.count(b"X-Request-Key"), refusal.count(b"Idempotency-Key")) == (3, 0)
    assert call(app, key=None, headers=[("x-request-key", "8e03978e")]).status == 201
    assert server.state(KEY) == "completed"


def test_a_request_without_an_optional_key_is_untouched(server):
    app = layer(server, raw(200, [(b"content-type", b"text/event-stream")]), key_required=False, principal=never)
    assert call(app, method="GET", key=None, chunks=[None]).pairs == [["content-type", "text/event-stream"]]
    check(call(layer(server, never, key_required=False), key=""), Problem.KEY_EMPTY)


def test_fifty_duplicates_get_the_first_response(server):
    runs, before = [], server.redis.info()["idem_pending"]

    async def handler(*asgi):
        runs.append(await asyncio.to_thread(until, lambda: server.redis.info()["idem_pending"] >= before + 49))
        await Response(b"first", 201)(*asgi)

    async def main():
        app = layer(server, handler, wait=PATIENCE)
        return await asyncio.gather(*(request(app) for _ in range(50)))

    assert {(each.status, each.body) for each in asyncio.run(main())} == {(201, b"first")}
    assert len(runs) == 1


def test_an_excluded_status_after_a_repeated_begin_repeats_abort(server, proxy):
    proxy.once("BEGIN", lose_command)
    shared = policy(proxy, retry_for=PATIENCE, store_status=lambda _: False)
    assert call(IdempotencyMiddleware(raw(429), shared)).status == 429
    until(lambda: proxy.actions[:4] == ["BEGIN", "BEGIN", "ABORT", "ABORT"])


def test_max_retention_and_an_unreadable_response(storage_server):
    server, month = storage_server, 30 * 86_400
    with pytest.raises(ValueError, match=r"max_retention.*idem-max-ttl-ms"):
        policy(server, retention=month)
    assert call(layer(server, raw(201), max_retention=month, retention=month, hold=month)).status == 201
    assert server.redis.ttl(KEY) > month - 86_400
    with server.unreadable_results():
        check(call(layer(server, never)), Problem.STORE_UNAVAILABLE)
    assert call(layer(server, never)).status == 201


def test_another_request_conflicts_and_another_caller_does_not(server):
    call(layer(server, raw(200)), "/a/b")
    for other in [{"target": "/a%2Fb"}, {"target": "/a/b?x"}, {"method": "PUT"}, {"chunks": [bytes(65536)]}]:
        check(call(layer(server, never), **{"target": "/a/b", **other}), Problem.REUSED)
    assert call(layer(server, never, profile="ietf")).status == 422
    assert call(layer(server, never, principal=lambda _: None), "/a/b").status == 401
    assert call(layer(server, raw(201), scope=lambda _: "other"), "/a/b").status == 201


@pytest.mark.parametrize(
    ("status", "listed", "count"), [(201, [], 1), (201, ["Location"], 1), (303, [], 0), (303, ["Location"], 1)]
)
def test_a_success_replays_its_location(server, status, listed, count):
    call(layer(server, raw(status, [(b"location", b"/a")]), replay_headers=listed))
    assert call(layer(server, never)).pairs.count(["location", "/a"]) == count


@pytest.mark.parametrize("caller", ["ada", 0, 42, uuid.UUID(int=1)])
def test_a_plain_id_and_a_constant_scope(server, caller):
    call(layer(server, raw(201), principal=lambda _: caller, scope="acme"), key="k")
    key = storage_key("shop", Principal("", "", str(caller)), "acme", "k")
    assert (server.state(key), storage_key("shop", caller, "acme", "k")) == ("completed", key)


def test_other_headers_are_not_replayed(server):
    outcomes = []
    response = Response(headers={"set-cookie": "a", "link": "<a>", "idempotent-replayed": "true"})
    app = layer(server, response, on_outcome=outcomes.append)
    assert set(call(app).headers) == {"set-cookie", "link", "content-length"}
    assert set(call(app).headers) == {"idempotent-replayed", "content-length"}
    assert set(call(layer(server, never, replay_header=None)).headers) == {"content-length"}
    assert outcomes == ["executed", "replayed"]


async def endless(chunk):
    while True:
        yield chunk


async def broken():
    yield b"half"
    raise ZeroDivisionError


async def raises(*_):
    raise ZeroDivisionError


@pytest.mark.parametrize(
    ("problem", "app"),
    [
        (Problem.RESPONSE_BROKEN, lambda *_: asyncio.sleep(0)),
        (Problem.RESPONSE_TOO_LARGE, StreamingResponse(endless(bytes(4096)))),
        (Problem.HOLD_ENDED, StreamingResponse(endless(b""))),
        (Problem.EVENT_STREAM, StreamingResponse(endless(b""), media_type="text/event-stream")),
        (Problem.INFORMATIONAL, raw(101)),
        (Problem.PARTIAL, raw(206)),
        (Problem.TRAILERS, raw(200, trailers=True)),
        (Problem.ENCODED, raw(200, [(b"content-encoding", b"gzip")])),
        (Problem.ENCODED, raw(200, [(b"content-encoding", b"compress")])),
        (Problem.HEADER_BYTES, raw(200, [(b"etag", b"x" * 8193)])),
    ],
)
def test_an_unstorable_response_stays_pending(problem, app):
    # The clock of this store stands still, so the short hold ends only in the adapter.
    server = SimpleNamespace(url=MemoryStore())
    check(call(layer(server, app, hold=1 if problem is Problem.HOLD_ENDED else PATIENCE)), problem)
    retry = call(layer(server, never))
    check(retry, Problem.PENDING)
    assert retry.headers["retry-after"] == "1"


@pytest.mark.parametrize(
    "envelope",
    [
        "03",
        "",
        "0100c800",
        "0100c8000000000078",
        "0100c80100000000000000",
        "0100650000000000",
        *VECTORS["replay_headers"]["malformed"],
    ],
)
def test_an_unreadable_envelope_does_not_run_the_handler(server, envelope):
    server.abandon(KEY, FINGERPRINT)
    server.redis.execute_command("IDEM", KEY, "COMPLETE", FINGERPRINT, "dead", bytes.fromhex(envelope))
    problem = Problem.ENVELOPE_MALFORMED if envelope[:2] in ("", "01") else Problem.ENVELOPE_VERSION
    check(call(layer(server, never)), problem)


@pytest.mark.parametrize(("coding", "module"), [(b"gzip", gzip), (b"br", brotli), (b"zstd", zstandard)])
def test_a_response_that_is_always_compressed_is_stored_plain(server, coding, module):
    def app(body):
        return layer(server, raw(200, [(b"content-encoding", coding)], body))

    paid = module.compress(b"paid")
    first, replay = call(app(paid)), call(app(paid))
    assert (first.body, replay.body, replay.headers.get("content-encoding")) == (paid, b"paid", None)
    check(call(app(module.compress(bytes(65537))), key="large"), Problem.RESPONSE_TOO_LARGE)
    check(call(app(paid[:-1]), key="short"), Problem.ENCODED)
    check(call(app(paid + b"x"), key="long"), Problem.ENCODED)


def test_files_streams_and_compression(server, tmp_path):
    body = bytes(65536)
    (tmp_path / "file").write_bytes(body)
    apps = [FileResponse(tmp_path / "file"), StreamingResponse([body[:1], body[1:]]), GZipMiddleware(Response(body))]
    for key, app in zip("abc", apps, strict=True):
        compressed = call(GZipMiddleware(layer(server, app)), key=key, headers=[("accept-encoding", "gzip")])
        assert gzip.decompress(compressed.body) == call(layer(server, never), key=key).body == body


@pytest.mark.parametrize("app", [raises, StreamingResponse(broken()), Response(background=BackgroundTask(raises))])
def test_an_exception_passes_through_even_after_the_response(server, app):
    # An error after the start of a response follows the handler's effect, whatever its class.
    response = call(layer(server, app, no_effect_for=[] if app is raises else [ZeroDivisionError]))
    assert (response.status, bool(response.error), server.state(KEY)) == (None, True, "pending")


def test_the_readme(server):
    module = {"pay": lambda request: Response(operation_key(request).storage_key), "policy": policy(server)}
    exec(example("routes.py", server.url), module)
    assert call(Starlette(routes=module["routes"])).body.decode() == KEY


def test_the_router_decides_and_outer_middleware_works(server):
    runs = []

    async def echo(request):
        runs.append(operation_key(request))
        request.state.note = "seen"
        return Response(await request.body() or 1 / 0)

    async def outer(request, inner):
        request.scope["path"] = request.scope["path"].removesuffix("/")
        try:
            response = await inner(request)
        except ZeroDivisionError:
            return Response(status_code=502)
        response.headers["note"] = getattr(request.state, "note", "none")
        return response

    covered = [Middleware(IdempotencyMiddleware, policy=policy(server))]
    marked = Route("/{name:path}", echo, methods=["POST"], middleware=covered)
    routes = [Mount("/v1", routes=[marked]), Mount("/v2", routes=[marked]), Mount("/open", Response())]
    inner = layer(server, never)
    routes.append(Mount("/twice", lambda *asgi: inner(*asgi), middleware=covered))
    app = Starlette(routes=routes, middleware=[Middleware(BaseHTTPMiddleware, dispatch=outer)])
    for note in ("seen", "none"):
        response = call(app, "/v1/a/b/", chunks=[b"a", b"b"])
        assert (response.body, response.headers["note"]) == (b"ab", note)
    for target in ("/v1/a/b", "/v2/a/b/"):
        check(call(app, target, chunks=[b"ab"]), Problem.REUSED)
    check(call(app, "/twice/a", key="nested"), Problem.NESTED)
    assert (len(runs), call(app, "/open/a", key=None).status) == (1, 200)
    assert [call(app, "/v1/a", key="raises").status for _ in range(2)] == [502, 409]


@pytest.mark.parametrize("framework", [Starlette, FastAPI])
def test_a_whole_application_is_rejected(server, framework):
    with pytest.raises(InvalidError, match="whole application"):
        layer(server, framework())
    app = framework()
    app.add_middleware(IdempotencyMiddleware, policy=policy(server))
    with pytest.raises(InvalidError, match="whole application"):
        call(app)


def test_a_middleware_inside_runs_once_and_its_error_is_a_result(server):
    runs = []

    async def decline(request, inner):
        runs.append(await inner(request))
        raise HTTPException(402)

    middleware = [
        Middleware(IdempotencyMiddleware, policy=policy(server)),
        Middleware(BaseHTTPMiddleware, dispatch=decline),
    ]
    app = Starlette(routes=[Route("/payments", lambda _: Response(), methods=["POST"], middleware=middleware)])
    assert ([call(app).status for _ in range(2)], len(runs)) == ([402, 402], 1)


def test_the_marks_of_other_libraries_are_not_replayed(server):
    server.abandon(KEY, FINGERPRINT)
    headers = {b"idemd-error": b"1", b"x-a": b"1"}
    envelope = Stored(200, list(headers.items())).encode(headers)
    server.redis.execute_command("IDEM", KEY, "COMPLETE", FINGERPRINT, "dead", envelope)
    assert set(call(layer(server, never)).headers) == {"x-a", "idempotent-replayed", "content-length"}


def test_a_response_is_not_sent_unless_it_is_stored(server, proxy, caplog, monkeypatch):
    proxy.once("COMPLETE", lambda forward: server.redis.delete(KEY) and forward())
    check(call(layer(proxy, raw(201))), Problem.COMPLETION_REFUSED)
    proxy.faults["COMPLETE"] = lose_command
    monkeypatch.setattr("idemd._http._policy.COMPLETE_SECONDS_MAX", 0.05)
    shared = policy(proxy)
    check(call(IdempotencyMiddleware(raw(201), shared)), Problem.COMPLETION_UNKNOWN)
    [refused, unknown] = caplog.messages
    assert ("was not stored" in refused, "not confirmed" in unknown, KEY in refused, KEY in unknown) == (True,) * 4
    proxy.faults.clear()
    assert asyncio.run(shared.idle(PATIENCE))
    assert call(layer(server, never)).status == 201


def test_a_cancelled_request_completes_and_counts_as_in_flight(server):
    started, proceed, shared = asyncio.Event(), asyncio.Event(), policy(server, max_in_flight=1)

    async def slow():
        started.set()
        await proceed.wait()
        yield b"done"

    async def main():
        app = IdempotencyMiddleware(StreamingResponse(slow()), shared)
        first = asyncio.create_task(request(app))
        await asyncio.wait_for(started.wait(), PATIENCE)
        first.cancel()
        check(await request(app, key="other"), Problem.TOO_MANY_IN_FLIGHT)
        proceed.set()
        assert await shared.idle(PATIENCE)

    asyncio.run(main())
    assert call(layer(server, never)).body == b"done"


@pytest.mark.parametrize(("decision", "status"), [(Completed(JSONResponse(1, 202)), 202), (RunAgain(), 201)])
def test_abandoned_requests(server, decision, status):
    async def resolve(request, abandoned):
        assert (operation_key(request).storage_key, await request.body(), abandoned.owner) == (KEY, b"", b"dead")
        return decision

    server.abandon(KEY, FINGERPRINT)
    for undecided in (None, lambda *_: None, raises):
        check(call(layer(server, never, resolve_abandoned=undecided)), Problem.ABANDONED)
    assert call(layer(server, raw(201), resolve_abandoned=resolve)).status == status
    assert call(layer(server, never)).status == status


@pytest.mark.parametrize(
    "app",
    [
        raw(303, [(b"location", b"x" * 8192)]),
        raw(304, [(b"etag", b"x" * 8193)]),
        raw(422, [(b"content-encoding", b"gzip")], gzip.compress(bytes(65537))),
        StreamingResponse([bytes(65536), b"x", b"y"], 422, {"etag": "1"}),
    ],
)
def test_each_overflow_of_a_refusal_keeps_only_the_status(server, app):
    first, replay = (call(layer(server, each, replay_headers=["Location"])) for each in (app, never))
    assert replay.headers.pop("idempotent-replayed") == "true"
    assert (first.status, first.headers, first.body) == (replay.status, replay.headers, replay.body)
    assert set(first.headers) <= {"content-type", "content-length"}
    assert first.status == 304 or json.loads(first.body)["status"] == first.status


def test_a_large_response_with_an_excluded_status_frees_the_key(server):
    assert call(layer(server, raw(503, body=bytes(65537)), store_status=lambda status: status != 503)).status == 503
    assert server.state(KEY) == "missing"


def test_the_log_says_how_many_lines_it_has_dropped(caplog, monkeypatch):
    now, app = [0], layer(SimpleNamespace(url=MemoryStore()), raises)
    monkeypatch.setattr("idemd._http._log.monotonic", lambda: now[0])
    for number, now[0] in enumerate([0] * 13 + [1] * 2):
        call(app, key=str(number))
    # The log has 10 of the 13 lines of the first second, and both lines of the next one.
    assert len(caplog.messages) == 12
    assert [each for each in caplog.messages if "3 earlier lines" in each] == [caplog.messages[10]]


def test_with_options_shares_the_connections_and_idle(server, proxy, monkeypatch):
    monkeypatch.setattr("idemd._http._policy.COMPLETE_SECONDS_MAX", 0.05)
    first = policy(proxy)
    second = first.with_options(repeatable=True, created_at=lambda *_: time.time())
    assert second._attempts.store is first._attempts.store
    proxy.faults["COMPLETE"] = lose_command
    call(IdempotencyMiddleware(raw(201), second))
    assert not asyncio.run(first.idle(0))
    proxy.faults.clear()
    assert (asyncio.run(first.idle(PATIENCE)), server.state(KEY)) == (True, "completed")
    for options, text in [
        ({"repeatable": True, "keep_unresolved": False}, "repeatable excludes keep_unresolved"),
        ({"repeat_for": 60}, "repeat_for needs repeatable"),
        ({"store": server.url}, "cannot change store"),
    ]:
        with pytest.raises(InvalidError, match=text):
            first.with_options(**options)


def test_keep_unresolved_is_on_by_default(server):
    for options, is_kept in [({}, True), ({"keep_unresolved": False}, False)]:
        assert call(layer(server, raises, **options)).error
        assert ("created_ms" in server.inspect(KEY)) == is_kept
        server.redis.delete(KEY)
    with pytest.raises(ValueError, match="created_at needs keep_unresolved"):
        policy(server, created_at=never, keep_unresolved=False)


def test_created_at_can_read_the_key_and_the_body(server):
    async def created_at(request, key):
        assert key in ("new", "old")
        return await request.json()

    def post(key, seconds, app=never, **options):
        covered = layer(server, app, created_at=created_at, on_outcome=outcomes.append, **options)
        return call(covered, key=f'"{key}"', chunks=[json.dumps(seconds).encode()])

    outcomes = []
    for invalid in (None, 978_307_199, time.time() + 3600):
        check(post("new", invalid), Problem.CREATED_AT)
    assert server.redis.dbsize() == 0
    assert post("new", time.time(), raw(201)).status == 201
    check(post("old", 1e9), Problem.FORGOTTEN)
    assert post("old", 1e9, raw(201), resolve_abandoned=lambda _, old: old.forgotten and RunAgain()).status == 201
    assert outcomes == ["refused"] * 3 + ["executed", "abandoned", "run_again", "executed"]


def test_method_overrides_are_in_the_fingerprint(server):
    headers = [("x-method-override", "c"), ("x-http-method", "a"), ("X-HTTP-Method", "b")]
    call(layer(server, raw(200)), headers=headers)
    bare = "POST", "/payments", None, None, b"", "shop", *ADA, "acme"
    assert hash_fields(*bare) == FINGERPRINT
    overrides = "x-http-method", "a", "x-http-method", "b", "x-method-override", "c"
    assert server.inspect(KEY)["fingerprint"].decode() == hash_fields(*bare, *overrides)

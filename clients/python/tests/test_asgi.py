"""The middleware around Starlette and FastAPI applications, and its compatibility with the Rust layer."""

import asyncio
import gzip
import json
from types import SimpleNamespace
from urllib.parse import unquote

import pytest
from fastapi import APIRouter, FastAPI, HTTPException
from starlette.applications import Starlette
from starlette.background import BackgroundTask
from starlette.middleware import Middleware
from starlette.middleware.gzip import GZipMiddleware
from starlette.responses import FileResponse, JSONResponse, Response, StreamingResponse
from starlette.routing import Mount, Route
from support import PATIENCE, ROOT, lose_command, never, until

from idemd import Completed, RunAgain
from idemd._http._keys import hash_fields
from idemd._http._problems import _TITLES, Problem
from idemd.asgi import IdempotencyMiddleware, OperationKey, Policy, Principal, operation_key, storage_key

ADA = Principal("Bearer", "https://issuer.example", "ada")


def golden(name):
    return (ROOT / "http/testdata" / name).read_text().strip()


# The record of a request with the defaults below.
KEY, FINGERPRINT = golden("storage-key-full.txt"), golden("fingerprint-bare.hex")


def policy(server, **options):
    return Policy(server.url, **{"namespace": "shop", "principal": lambda _: ADA, "scope": lambda _: "acme", **options})


def layer(server, app, **options):
    return IdempotencyMiddleware(app, policy(server, **options))


async def request(app, target="/payments", method="POST", key="8e03978e", headers=(), chunks=(b"",), sent=None):
    """The client disconnects after its body. A chunk of `None` is an earlier disconnect."""
    path, _, query = target.partition("?")
    headers = [*headers, *([] if key is None else [("idempotency-key", key)])]
    scope = {"type": "http", "method": method, "path": unquote(path), "raw_path": path.encode()}
    scope |= {"query_string": query.encode(), "headers": [(name.encode(), value.encode()) for name, value in headers]}
    scope |= {"extensions": {"http.response.pathsend": {}}}
    chunks, messages, error = list(chunks), [], None

    async def receive():
        if chunks and chunks[0] is not None:
            return {"type": "http.request", "body": chunks.pop(0), "more_body": bool(chunks)}
        return {"type": "http.disconnect"}

    async def send(message):
        messages.append(message)
        if sent:
            sent()

    try:
        await asyncio.wait_for(app(scope, receive, send), PATIENCE)
    except* ZeroDivisionError as raised:
        error = raised
    start, *parts = messages
    body = b"".join(part["body"] for part in parts)
    headers = {name.decode(): value.decode() for name, value in start["headers"]}
    return SimpleNamespace(status=start["status"], headers=headers, body=body, error=error)


def call(*args, **options):
    return asyncio.run(request(*args, **options))


def check(response, problem):
    assert (response.status, json.loads(response.body)["detail"]) == (problem.status, problem.detail)
    assert response.headers["content-type"] == "application/problem+json"


def raw(status, headers=(), body=b"", **start):
    async def app(scope, receive, send):
        await send({"type": "http.response.start", "status": status, "headers": headers, **start})
        await send({"type": "http.response.body", "body": body})

    return app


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
    assert OperationKey("idem:http:v1:{00}", "ff").derive("bank: charge") == golden("derived-key.txt")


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
    assert replay == first


def test_problem_documents_match_the_rust_layer(server):
    source = (ROOT / "http/src/problem.rs").read_text()
    for problem in Problem:
        named = [problem.type_suffix, _TITLES[problem.type_suffix]] if problem.type_suffix else []
        assert all(f'"{text}"' in source for text in [problem.detail, *named]), problem
    assert call(layer(server, never), key=None).body == (
        b'{"type":"urn:idem:http:problem:missing-or-invalid","title":"Idempotency-Key is missing or invalid",'
        b'"status":400,"detail":"Send one Idempotency-Key header."}'
    )


@pytest.mark.parametrize(
    ("problem", "options", "arguments"),
    [
        (Problem.METHOD, {"principal": never}, {"method": "GET"}),
        (Problem.UNAUTHENTICATED, {"principal": lambda _: None}, {"key": None}),
        (Problem.UNAUTHENTICATED, {"principal": lambda _: Principal("a", "b", "")}, {}),
        (Problem.PRINCIPAL, {"principal": lambda _: Principal("", "", "é" * 4097)}, {}),
        (Problem.SCOPE, {"scope": lambda _: ""}, {}),
        (Problem.KEY_MISSING, {}, {"key": None, "chunks": [None]}),
        (Problem.KEY_REPEATED, {}, {"headers": [("idempotency-key", "a")]}),
        *[(Problem.KEY_EMPTY, {}, {"key": key}) for key in ["", '""']],
        *[(Problem.KEY_INVALID, {}, {"key": key}) for key in ["a b", "é", "k" * 129, '"', '"a"b', r'"\n"', "a\n"]],
        (Problem.PATH, {}, {"target": "/" * 8193}),
        (Problem.QUERY, {}, {"target": "/?" + "q" * 8193}),
        (Problem.CONTENT_TYPE_REPEATED, {}, {"headers": [("content-type", "a")] * 2}),
        (Problem.REQUEST_TOO_LARGE, {}, {"chunks": [bytes(65536), b"x", b"y"]}),
        *[(Problem.REQUEST_LENGTH, {}, {"headers": [("content-length", length)]}) for length in ["1", "+0"]],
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
    for routes in (["/a"], ["GET /a"], "POST /a"):
        with pytest.raises(ValueError, match="route"):
            IdempotencyMiddleware(never, policy(server), routes)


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


def test_other_headers_are_not_replayed(server):
    outcomes = []
    response = Response(headers={"set-cookie": "a", "location": "/", "idempotent-replayed": "true"})
    app = layer(server, response, on_outcome=outcomes.append)
    assert set(call(app).headers) == {"set-cookie", "location", "content-length"}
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
        (Problem.RAISED, raises),
        (Problem.RAISED, Starlette(routes=[Route("/payments", raises, methods=["POST"])])),
        (Problem.RESPONSE_BROKEN, StreamingResponse(broken())),
        (Problem.RESPONSE_TOO_LARGE, StreamingResponse(endless(bytes(4096)))),
        (Problem.TIMEOUT, StreamingResponse(endless(b""))),
        (Problem.EVENT_STREAM, StreamingResponse(endless(b""), media_type="text/event-stream")),
        (Problem.INFORMATIONAL, raw(101)),
        (Problem.TRAILERS, raw(200, trailers=True)),
        (Problem.ENCODED, raw(200, [(b"content-encoding", b"gzip")])),
        (Problem.HEADER_BYTES, raw(200, [(b"etag", b"x" * 8193)])),
    ],
)
def test_an_unstorable_response_stays_pending(server, problem, app):
    response = call(layer(server, app, response_timeout=0.05 if problem is Problem.TIMEOUT else 30))
    check(response, problem)
    assert bool(response.error) == (problem in (Problem.RAISED, Problem.RESPONSE_BROKEN))
    retry = call(layer(server, never))
    check(retry, Problem.PENDING)
    assert retry.headers["retry-after"] == "1"


@pytest.mark.parametrize(
    "envelope", ["02", "", "0100c800", "0100c8000000000078", "0100c80100000000000000", "0100650000000000"]
)
def test_an_unreadable_envelope_does_not_run_the_handler(server, envelope):
    server.abandon(KEY, FINGERPRINT)
    server.redis.execute_command("IDEM", KEY, "COMPLETE", FINGERPRINT, "dead", bytes.fromhex(envelope))
    check(call(layer(server, never)), Problem.ENVELOPE_VERSION if envelope == "02" else Problem.ENVELOPE_MALFORMED)


def test_files_streams_and_compression(server, tmp_path):
    body = bytes(65536)
    (tmp_path / "file").write_bytes(body)
    apps = [FileResponse(tmp_path / "file"), StreamingResponse([body[:1], body[1:]]), GZipMiddleware(Response(body))]
    for key, app in zip("abc", apps, strict=True):
        compressed = call(GZipMiddleware(layer(server, app)), key=key, headers=[("accept-encoding", "gzip")])
        assert gzip.decompress(compressed.body) == call(layer(server, never), key=key).body == body


def test_a_background_task_does_not_delay_or_fail_the_response(server):
    sent = asyncio.Event()

    async def background():
        await sent.wait()
        raise ZeroDivisionError

    response = call(layer(server, Response(background=BackgroundTask(background))), sent=sent.set)
    assert (response.status, bool(response.error), server.state(KEY)) == (200, True, "completed")


def test_a_502_is_stored_although_its_background_task_fails_at_once(server):
    first = call(layer(server, Response(b"bank is down", 502, background=BackgroundTask(raises))))
    assert (first.status, bool(first.error)) == (502, True)
    replay = call(layer(server, never))
    assert (replay.status, replay.body) == (502, b"bank is down")


def test_routes_are_opt_in(server):
    async def echo(request):
        assert operation_key(request).storage_key == KEY
        return Response(await request.body())

    listed = IdempotencyMiddleware(raw(200), policy(server), ["POST /orders/{id}"])
    marked = Route(
        "/echo", echo, methods=["POST"], middleware=[Middleware(IdempotencyMiddleware, policy=policy(server))]
    )
    app = Starlette(routes=[Mount("/v1", listed), Mount("/v2", routes=[marked]), Mount("/v3", routes=[marked])])
    assert call(app, "/v1/orders/1", key=None).status == call(app, "/v1/%6Frders/1", key=None).status == 400
    assert call(app, "/v1/orders/1", "GET").status == call(app, "/v1/orders", key=None).status == 200
    assert call(app, "/v2/echo", chunks=[b"a", b"b"]).body == b"ab"
    check(call(app, "/v3/echo", chunks=[b"ab"]), Problem.REUSED)
    check(call(layer(server, app), "/v2/echo", key="nested"), Problem.NESTED)


def test_the_handler_is_cancelled_when_the_hold_ends(server):
    app = layer(server, lambda *_: asyncio.Event().wait(), hold=0.1)
    # On a slow machine, the hold can end before the handler starts.
    check(until(lambda: (response := call(app)).status != 503 and response), Problem.HOLD_ENDED)


def test_an_excluded_status_frees_the_key(server):
    assert call(layer(server, raw(429), store_status=lambda status: status != 429)).status == 429
    assert server.state(KEY) == "missing"


def test_a_response_is_not_sent_unless_it_is_stored(server, proxy, caplog):
    proxy.once("COMPLETE", lambda forward: server.redis.delete(KEY) and forward())
    check(call(layer(proxy, raw(201))), Problem.COMPLETION_REFUSED)
    proxy.faults["COMPLETE"] = lose_command
    shared = policy(proxy, response_timeout=0.05)
    check(call(IdempotencyMiddleware(raw(201), shared)), Problem.COMPLETION_UNKNOWN)
    assert "the handler ran, but the operation is not settled" in caplog.text
    proxy.faults.clear()
    assert asyncio.run(shared.idle(PATIENCE))
    assert call(layer(server, never)).status == 201


def test_a_cancelled_request_completes_and_counts_as_detached(server):
    started, proceed, shared = asyncio.Event(), asyncio.Event(), policy(server, max_detached=1)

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


def test_a_misspelled_route_is_reported_at_startup(server, caplog):
    app, router = FastAPI(), APIRouter()
    router.post("/refunds/{id}")(lambda id: None)
    app.include_router(router, prefix="/v1")
    routes = ["POST /v1/refunds/{id}", "POST /v1/refund/{id}", "PUT /v1/refunds/{id}"]
    app.add_middleware(IdempotencyMiddleware, policy=policy(server), routes=routes)
    events = asyncio.Queue()
    for event in ("startup", "shutdown"):
        events.put_nowait({"type": f"lifespan.{event}"})
    asyncio.run(app({"type": "lifespan"}, events.get, events.put))
    assert [record.args[0] for record in caplog.records] == routes[1:]


def test_fastapi_stores_handled_exceptions_only(server):
    app = FastAPI()
    app.middleware("http")(lambda request, inner: inner(request))
    app.add_middleware(IdempotencyMiddleware, policy=policy(server), routes=["POST /{cents}"])
    app.middleware("http")(lambda request, inner: inner(request))

    @app.post("/{cents}")
    def pay(cents: int):
        raise HTTPException(402) if cents else ZeroDivisionError

    responses = [call(app, f"/{cents}", key=cents) for cents in "0011"]
    assert [response.status for response in responses] == [500, 409, 402, 402]
    assert responses[-1].headers["idempotent-replayed"] == "true"

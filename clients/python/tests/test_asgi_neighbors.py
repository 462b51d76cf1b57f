"""What a replay would skip behind the adapter, and what it would lack in front of it."""

import asyncio
from contextlib import suppress
from functools import partial
from importlib import import_module
from types import SimpleNamespace

import pytest
from asgi_client import FINGERPRINT, KEY, call, layer, policy, raw
from fastapi import APIRouter, Depends, FastAPI, Request
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.middleware.base import BaseHTTPMiddleware
from starlette.middleware.cors import CORSMiddleware
from starlette.middleware.gzip import GZipMiddleware
from starlette.responses import JSONResponse, Response
from starlette.routing import Mount, Route
from support import never

from idemd._http._response import Response as Stored
from idemd.asgi import IdempotencyMiddleware
from idemd.fastapi import idempotent_route

OTHER = Starlette(routes=[Route("/payments", Response("secret"))])
OTHER.state.response = Response(status_code=201)
SITE = SimpleNamespace(apps={"shop": GZipMiddleware(OTHER)})


async def by_global(scope, receive, send):
    await OTHER(scope, receive, send)


async def by_inner_function(scope, receive, send):
    await asyncio.create_task((lambda: OTHER(scope, receive, send))())


@pytest.mark.parametrize(
    "function",
    [
        by_global,
        by_inner_function,
        lambda *asgi: by_global(*asgi),
        lambda *asgi: SITE.apps["shop"](*asgi),
        lambda *asgi, app=OTHER: app(*asgi),
        (lambda app: lambda *asgi: app(*asgi))(GZipMiddleware(OTHER)),
        partial(lambda app, *asgi: app(*asgi), OTHER),
    ],
)
def test_a_function_that_calls_an_application_is_rejected(server, function):
    with pytest.raises(TypeError, match="calls another application"):
        layer(server, function)


def test_a_function_may_use_the_state_of_an_application(server):
    assert call(layer(server, lambda *asgi: OTHER.state.response(*asgi))).status == 201


def test_the_response_of_a_hidden_application_is_not_stored(server):
    with pytest.raises(TypeError, match="calls another application"):
        call(layer(server, lambda *asgi: import_module(__name__).OTHER(*asgi)))
    assert server.state(KEY) == "pending"


def test_reserved_headers_are_never_replayed_or_taken_from_a_handler(server):
    with pytest.raises(ValueError, match="Idemd-Cost"):
        policy(server, replay_headers=["Idemd-Cost"])
    call(layer(server, raw(200, [(b"idemd-filtered", b"true"), (b"idemd-unstored", b"a")])))
    assert b"idemd-" not in server.redis.get(KEY)
    server.redis.delete(KEY)
    server.abandon(KEY, FINGERPRINT)
    headers = {b"idemd-writes": b"s0", b"x-a": b"1", b"idemd-future": b"1"}
    envelope = Stored(200, list(headers.items())).encode(headers)
    server.redis.execute_command("IDEM", KEY, "COMPLETE", FINGERPRINT, "dead", envelope)
    assert set(call(layer(server, never)).headers) == {"x-a", "idempotent-replayed", "content-length"}


# How a handler sets each flag, and how a middleware reads it.
FLAGS = {
    "request.state.hide": (lambda q: setattr(q.state, "hide", True), lambda q: getattr(q.state, "hide", 0) is True),
    "request.state.fields": (lambda q: q.state.fields.add("secret"), lambda q: q.state.fields),
    "request.scope.hide": (lambda q: q.scope.update(hide=True), lambda q: q.get("hide")),
}


def application(server, framework, endpoint, *dependencies, **options):
    if framework is FastAPI:
        app, router = FastAPI(), APIRouter(route_class=idempotent_route(policy(server, **options)))
        router.post("/payments", dependencies=[Depends(each) for each in dependencies])(endpoint)
        app.include_router(router)
        return app
    covered = [Middleware(IdempotencyMiddleware, policy(server, **options))]
    return Starlette(routes=[Mount("", routes=[Route("/payments", endpoint, methods=["POST"])], middleware=covered)])


def recorded(app, seen):
    """Notes what the client gets, also if the application raises."""

    async def outer(scope, receive, send):
        await app(scope, receive, lambda message: seen.append(message) or send(message))

    return outer


@pytest.mark.parametrize("flag", FLAGS)
@pytest.mark.parametrize("buffers", [False, True])
@pytest.mark.parametrize("framework", [Starlette, FastAPI])
def test_a_replay_fails_if_a_middleware_reads_a_flag_of_the_handler(server, framework, buffers, flag):
    swallowed, seen = [], []

    def pay(request: Request):
        FLAGS[flag][0](request)
        return JSONResponse({"secret": 1})

    def hides(request):
        with suppress(*swallowed):
            return FLAGS[flag][1](request)

    async def redact(request, inner):
        request.state.fields = set()
        response = await inner(request)
        return JSONResponse({}) if hides(request) else response

    def buffering(inner):
        async def middleware(scope, receive, send):
            request, messages = Request(scope), asyncio.Queue()
            request.state.fields = set()
            await inner(scope, receive, messages.put)
            if hides(request):
                return await JSONResponse({})(scope, receive, send)
            while not messages.empty():
                await send(messages.get_nowait())

        return middleware

    app = application(server, framework, pay)
    app.add_middleware(buffering) if buffers else app.add_middleware(BaseHTTPMiddleware, redact)
    assert call(app).body == b"{}"
    with pytest.raises(RuntimeError, match=f"read {flag},.*logged_only"):
        call(recorded(app, seen))
    assert (seen[0]["status"], "secret" in str(seen)) == (500, False)
    swallowed.append(Exception)
    assert b"secret" not in call(app).body


@pytest.mark.parametrize("framework", [Starlette, FastAPI])
def test_loggers_and_the_middleware_of_starlette_pass_a_replay(server, framework):
    def pay(request: Request):
        request.state.id = request.state.cost = 7
        return JSONResponse({"id": 1})

    async def session(request: Request):
        yield
        request.state.closed = True

    async def log(request, inner):
        if await request.body() == b"bad":
            return JSONResponse({}, 400)
        try:
            response = await inner(request)
            repr([request.scope.get("route"), request.path_params, request.url, dict(request.scope["state"])])
            repr({"data": [getattr(request.state, name, None) for name in ("id", "closed")]})
        except Exception:
            return JSONResponse({}, 500)
        return response

    async def measure(request, inner):
        response = await inner(request)
        repr([getattr(request.state, "cost", None), response.body_iterator])
        return response

    app = application(server, framework, pay, session, logged_only=["request.state.cost"])
    app.add_middleware(BaseHTTPMiddleware, measure)
    app.add_middleware(GZipMiddleware)
    app.add_middleware(CORSMiddleware, allow_origins=["*"])
    app.add_middleware(BaseHTTPMiddleware, log)
    assert [call(app, headers=[("origin", "https://a")]).body for _ in range(2)] == [b'{"id":1}'] * 2
    assert b"\x00\x23request.state.id,request.state.cost\x00" in server.redis.get(KEY)


class Redactor:
    def apply(self, response):
        return JSONResponse({})


def test_a_filter_is_found_in_a_method_that_the_middleware_calls(server):
    def pay(request):
        request.state.hide = True
        return JSONResponse({"secret": 1})

    async def redact(request, inner):
        response = await inner(request)
        return redactor.apply(response) if hasattr(request.state, "hide") else response

    app, redactor = application(server, Starlette, pay), Redactor()
    app.add_middleware(BaseHTTPMiddleware, redact)
    assert call(app).body == b"{}"
    with pytest.raises(RuntimeError, match="logged_only"):
        call(app)

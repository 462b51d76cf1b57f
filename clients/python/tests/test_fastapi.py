"""The route class, with FastAPI's dependencies, transactions and background tasks."""

import asyncio
import json
import sqlite3
import threading
from types import SimpleNamespace
from typing import Annotated

import pytest
from anyio import to_thread
from asgi_client import ADA, KEY, call, check, policy, request
from fastapi import APIRouter, BackgroundTasks, Depends, FastAPI, Header, HTTPException, Request, Response
from fastapi.exceptions import ResponseValidationError
from opentelemetry import trace
from pydantic import BaseModel
from slowapi import Limiter
from slowapi.errors import RateLimitExceeded
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.routing import Route
from support import PATIENCE, fail

from idemd import InvalidError, MemoryStore
from idemd._http._problems import Problem
from idemd.asgi import IdempotencyMiddleware
from idemd.fastapi import idempotent_route, operation_key


def application(server, endpoint, *dependencies, **options):
    app, router = FastAPI(), APIRouter(route_class=idempotent_route(policy(server, **options)))
    router.post("/payments", status_code=201)(endpoint)
    router.get("/balance")(lambda: 7)
    app.include_router(router, dependencies=[Depends(each) for each in dependencies])
    app.include_router(router, prefix="/v2")
    app.middleware("http")(lambda request, inner: inner(request))
    return app


def test_every_dependency_runs_before_a_replay(server):
    tokens, rights, runs = {"t": "ada"}, set(), []

    def login(request: Request, authorization: Annotated[str, Header()]):
        request.state.user = tokens.get(authorization) or fail(HTTPException(401))

    async def may_pay(request: Request, second_factor: Annotated[str, Header()]):
        return request.state.user in rights or fail(HTTPException(403))

    def pay(allowed: Annotated[bool, Depends(may_pay)]):
        runs.append(allowed)

    app = application(server, pay, login, principal=lambda request: ADA._replace(subject=request.state.user))
    headers = [("authorization", "t"), ("second-factor", "1")]
    assert (call(app, headers=headers).status, server.redis.dbsize()) == (403, 0)
    rights.add("ada")
    assert [call(app, headers=headers).headers.get("idempotent-replayed") for _ in range(2)] == [None, "true"]
    assert call(app, headers=headers[:1]).status == 422
    rights.clear()
    assert call(app, headers=headers).status == 403
    tokens.clear()
    assert (call(app, headers=headers).status, runs) == (401, [True])


def test_the_router_decides(server):
    async def pay(order: dict):
        return order

    app, body = application(server, pay), {"headers": [("content-type", "application/json")], "chunks": [b"{", b"}"]}
    assert [call(app, **body).body for _ in range(2)] == [b"{}"] * 2
    check(call(app, "/v2/payments", **body), Problem.REUSED)
    check(call(app, key=None, **body), Problem.KEY_MISSING)
    check(call(app, chunks=[bytes(65537)]), Problem.REQUEST_TOO_LARGE)
    assert (call(app, "/balance", "GET", None).body, call(app, method="PUT").headers["allow"]) == (b"7", "POST")
    assert "requestBody" in app.openapi()["paths"]["/payments"]["post"]
    assert call(application(server, pay, key_required=False), key=None, **body).status == 201
    with pytest.raises(InvalidError, match="generator"):
        application(server, lambda: (yield))


@pytest.mark.parametrize(("customer", "status", "state"), [(1, 201, "completed"), (2, 500, "pending")])
def test_the_commit_precedes_complete_and_background_tasks_follow_it(server, customer, status, state):
    database, events = sqlite3.connect(":memory:"), []
    database.executescript("""
        PRAGMA foreign_keys = ON;
        CREATE TABLE customer (id PRIMARY KEY); INSERT INTO customer VALUES (1);
        CREATE TABLE payment (customer REFERENCES customer DEFERRABLE INITIALLY DEFERRED);
    """)

    async def transaction():
        yield
        await asyncio.sleep(0.01)
        events.append(("commit", server.state(KEY)))
        try:
            database.commit()
        except sqlite3.IntegrityError:
            raise ZeroDivisionError from None

    async def pay(tasks: BackgroundTasks):
        database.execute("INSERT INTO payment VALUES (?)", [customer])
        tasks.add_task(lambda: events.append(("task", server.state(KEY))))

    app = application(server, pay, transaction)
    assert (call(app).status, server.state(KEY)) == (status, state)
    assert events == [("commit", "pending"), ("task", "completed")][: 2 if status == 201 else 1]


def test_a_background_task_does_not_delay_or_fail_the_response(server):
    sent, runs = asyncio.Event(), []

    async def background():
        runs.append(await sent.wait())
        raise ZeroDivisionError

    def pay(tasks: BackgroundTasks):
        tasks.add_task(background)

    app = application(server, pay)
    first, replay = call(app, sent=sent.set), call(app)
    assert (first.status, replay.status, runs) == (201, 201, [True])


def test_a_request_that_is_cancelled_in_a_dependency_does_not_begin(server):
    started, ended = asyncio.Event(), asyncio.Event()

    async def slow():
        started.set()
        try:
            await asyncio.Event().wait()
        finally:
            ended.set()

    async def main():
        first = asyncio.create_task(request(application(server, lambda: 1, slow)))
        await asyncio.wait_for(started.wait(), PATIENCE)
        first.cancel()
        await asyncio.wait_for(ended.wait(), PATIENCE)

    asyncio.run(main())
    assert server.redis.dbsize() == 0


def test_a_rate_limiter_and_a_tracing_decorator_run_inside(server):
    limiter = Limiter(key_func=lambda request: "ada")

    @limiter.limit("1/day")
    @trace.get_tracer("shop").start_as_current_span("pay")
    def pay(request: Request):
        return 1

    app = application(server, pay, no_effect_for=[RateLimitExceeded])
    assert [call(app, key=key).status for key in "aabb"] == [201, 201, 429, 429]
    assert server.redis.dbsize() == 1


class Order(BaseModel):
    cents: int


def test_quoted_annotations_are_evaluated_in_the_module_of_the_endpoint(server):
    def pay(order: "Order") -> "Order":  # noqa: UP037
        return order

    body = {"headers": [("content-type", "application/json")], "chunks": [b'{"cents":5}']}
    assert call(application(server, pay), **body).body == b'{"cents":5}'


def test_a_rendered_error_of_the_response_model_is_not_a_result(server):
    def pay() -> Order:
        return {}

    app = application(server, pay, no_effect_for=[ResponseValidationError])
    app.add_exception_handler(ResponseValidationError, lambda *_: Response(status_code=502))
    assert (call(app).status, server.state(KEY)) == (502, "pending")


def test_the_headers_of_a_dependency_are_on_replays_and_problem_documents(server):
    def renew(response: Response):
        response.set_cookie("session", "new")
        response.headers["Content-Language"] = "en"

    def limit(response: Response):
        response.headers["Remaining"] = "9"

    def pay(response: Response, _: Annotated[None, Depends(limit)], size: int = 1):
        response.set_cookie("receipt", "1")
        return "x" * size

    app = application(server, pay, renew)
    first = call(app)
    others = [call(app), call(app, "/payments?size=2"), call(app, key=None), call(app, "/payments?size=99999", key="b")]
    assert [each.status for each in (first, *others)] == [201, 201, 409, 400, 500]
    for each in (first, *others):
        cookies = [value.partition("=")[0] for name, value in each.pairs if name == "set-cookie"]
        assert cookies == (["session", "receipt"] if each is first else ["session"])
        assert (each.pairs.count(["content-language", "en"]), each.headers["remaining"]) == (1, "9")


def with_a_short_hold(framework, endpoint, *dependencies, hold=0.5):
    """The clock of this store stands still, so the hold ends only in the adapter."""
    server = SimpleNamespace(url=MemoryStore())
    if framework is FastAPI:
        return application(server, endpoint, *dependencies, hold=hold)
    covered = [Middleware(IdempotencyMiddleware, policy=policy(server, hold=hold))]
    return Starlette(routes=[Route("/payments", endpoint, methods=["POST"], middleware=covered)])


@pytest.mark.parametrize("framework", [FastAPI, Starlette])
@pytest.mark.parametrize("finishes", [False, True])
def test_an_async_endpoint_is_cancelled_when_its_hold_ends(framework, finishes, caplog):
    async def pay(request: Request):
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            if not finishes:
                raise
        return Response(status_code=201)

    app = with_a_short_hold(framework, pay)
    first, retry = call(app), call(app)
    if finishes:
        assert (first.status, retry.headers["idempotent-replayed"], caplog.messages) == (201, "true", [])
    else:
        check(first, Problem.HOLD_ENDED)
        check(retry, Problem.PENDING)
        assert caplog.text.count(Problem.HOLD_ENDED.detail) == 1


@pytest.mark.parametrize("framework", [FastAPI, Starlette])
def test_a_cancellation_that_is_rendered_as_a_refusal_stays_pending(framework):
    async def pay(request: Request):
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError as error:
            raise HTTPException(400) from error

    app = with_a_short_hold(framework, pay)
    assert call(app).status == 400
    check(call(app), Problem.PENDING)


@pytest.mark.parametrize(("framework", "busy_seconds"), [(FastAPI, 0.3), (FastAPI, 0.6), (Starlette, 0.6)])
def test_a_def_endpoint_does_not_start_late_in_its_hold(framework, busy_seconds):
    """All threads are busy. At a provider without keys, a late start would charge beside the takeover."""
    runs = []

    async def main():
        threads = to_thread.current_default_thread_limiter()
        threads.total_tokens = 1
        async with threads:
            first = asyncio.create_task(request(app))
            while not (threads.statistics().tasks_waiting or first.done()):
                await asyncio.sleep(0.001)
            await asyncio.sleep(busy_seconds)
        return await first

    app = with_a_short_hold(framework, lambda request=None: runs.append(1))
    assert (asyncio.run(main()).status in (500, 503), runs) == (True, [])


def test_a_def_endpoint_keeps_its_session_after_the_hold_and_its_response_is_stored():
    began, proceed, events = threading.Event(), threading.Event(), []

    async def session():
        try:
            yield
        finally:
            events.append("closed")

    def pay(request: Request):
        began.set()
        proceed.wait(PATIENCE)
        events.append("inserted")
        return Response(status_code=201)

    async def main():
        first = asyncio.create_task(request(app))
        await asyncio.to_thread(began.wait, PATIENCE)
        # The loop runs its timers in order, so the hold ends before this one.
        asyncio.get_running_loop().call_later(2.1, proceed.set)
        return await first

    app = with_a_short_hold(FastAPI, pay, session, hold=2)
    assert (asyncio.run(main()).status, events[0]) == (201, "inserted")
    assert call(app).headers["idempotent-replayed"] == "true"


@pytest.mark.parametrize(("name", "required"), [("Idempotency-Key", True), ("X-Request-Key", False)])
def test_openapi_has_the_header_once(server, name, required):
    def headers(endpoint, path="/payments", method="post"):
        paths = application(server, endpoint, key_header=name, key_required=required).openapi()["paths"]
        parameters = paths[path][method].get("parameters", [])
        return [(each["name"], each["required"]) for each in parameters if each["in"] == "header"]

    def pay(cents: int): ...

    def own_header(key: Annotated[str, Header(alias=name.lower())]): ...

    assert headers(pay) == headers(pay, "/v2/payments") == [(name, required)]
    assert (headers(own_header), headers(pay, "/balance", "get")) == ([(name.lower(), True)], [])


def test_a_request_without_an_optional_key_derives_its_own_stable_ids(server):
    def pay(request: Request):
        assert operation_key(request).derive("a") == operation_key(request).derive("a")
        return [operation_key(request).derive(name) for name in "ab"]

    app = application(server, pay, key_required=False)
    assert len({each for _ in range(2) for each in json.loads(call(app, key=None).body)}) == 4
    assert server.redis.dbsize() == 0


def test_a_callback_may_use_the_thread_pool_that_a_def_endpoint_needs(server):
    async def principal(request):
        return await to_thread.run_sync(lambda: ADA)

    async def main():
        to_thread.current_default_thread_limiter().total_tokens = 1
        return await request(application(server, lambda: 1, principal=principal))

    assert asyncio.run(main()).status == 201

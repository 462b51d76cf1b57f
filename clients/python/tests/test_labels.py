"""Names and notes of calls, tasks and routes, and the life of a failed request."""

from functools import partial
from types import SimpleNamespace

import fastapi
import pytest
from asgi_client import KEY, call, layer, policy, raw
from opentelemetry import trace
from starlette.responses import Response
from starlette.routing import Route, Router
from support import VECTORS, fail, never
from test_http_results import SHOPS, starlette_shop

from idemd import Completed, Executor, InvalidError, MemoryStore, RunAgain, Store, digest
from idemd._label import Label, derived_name, read_label
from idemd.fastapi import idempotent_route

TRACE_ID = "04f92f3577b34da6a3ce929d0e0e4736"
DAY = 86_400


def traced():
    """A remote parent makes the trace valid with and without a provider."""
    context = trace.SpanContext(int(TRACE_ID, 16), 1, is_remote=True, trace_flags=trace.TraceFlags(1))
    return trace.use_span(trace.NonRecordingSpan(context))


def label_in(store, key):
    record = store.inspect(key.encode())
    return record.name, record.note, record.trace_id


def starlette_tells_the_pattern():
    """Older versions do not put the route into the request's scope."""
    route = Route("/payments", lambda request: Response("yes" if "route" in request.scope else "no"), methods=["POST"])
    return call(Router([route])).body == b"yes"


def charge(order, cents=5):
    raise TimeoutError


def test_the_vectors():
    for each in VECTORS["labels"]["notes"]:
        assert read_label(Label(b"", each["stored"].encode())) == ("", each["note"], each["trace_id"])
    for each in VECTORS["labels"]["derived_names"]:
        assert derived_name(each["full"]) == each["stored"]
    assert read_label(Label(b"\xff", b"a\xff")) == ("\ufffd", "a\ufffd", "")


@pytest.mark.parametrize(
    ("note", "stored"),
    [
        (None, f"trace={TRACE_ID}"),
        ("order 17", f"trace={TRACE_ID} order 17"),
        ("t" * 216, f"trace={TRACE_ID} {'t' * 216}"),
        ("t" * 217, "t" * 217),
    ],
)
def test_a_note_has_the_trace_id_if_that_fits(executor, server, note, stored):
    with traced():
        found = executor(server.url).run_once("k", lambda: server.inspect("t:k")["note"].decode(), name="n", note=note)
    assert found == stored


@pytest.mark.parametrize("label", [{"name": 7}, {"note": 17}, {"note": 0}, {"note": "\ud83d"}, {"note": "t" * 257}])
def test_a_wrong_label_sends_nothing(executor, proxy, label):
    with pytest.raises(InvalidError, match=next(iter(label))):
        executor(proxy.url).run_once("k", never, **label)
    assert proxy.actions == []


@pytest.mark.parametrize(
    ("key", "options", "work", "name"),
    [
        ("{order}", {}, charge, "{order}"),
        ("{order}", {"name": "charge"}, charge, "charge"),
        ("{order}", {"name": ""}, charge, ""),
        (lambda order, cents: order, {}, charge, "charge"),
        (lambda order, cents: order, {}, partial(charge), "charge"),
    ],
)
def test_a_task_has_a_name_and_a_note(key, options, work, name):
    store = MemoryStore()
    task = Executor(store, prefix="t:").task(key, fingerprint=None, note=lambda _, cents: f"{cents} cents", **options)
    with pytest.raises(TimeoutError):
        task(work)("17")
    assert label_in(store, "t:17") == (name, "5 cents", "")


def test_a_task_refuses_a_wrong_name_or_note_at_once():
    for options in ({"name": "n" * 257}, {"note": "text"}):
        with pytest.raises(InvalidError, match=next(iter(options))):
            Executor(MemoryStore(), prefix="t:").task("{order}", **options)


@pytest.mark.parametrize("length", [129, 300])
def test_a_sweep_finds_a_task_by_its_long_template(length):
    store, template = MemoryStore(), "{order}".rjust(length, "x")
    once = Executor(store, prefix="t:")
    with pytest.raises(TimeoutError):
        once.task(template, fingerprint=lambda *arguments: digest(arguments), note=lambda *_: "t" * 128)(charge)(17)
    with pytest.raises(TimeoutError if length <= 256 else InvalidError):
        once.run_once("plain", partial(charge, 17), name=template)
    store.advance(60)
    keys = {each.key[-2:] for each in once.sweep(template, lambda _: None)}
    assert keys == ({"17", "in"} if length <= 256 else {"17"})


@pytest.mark.parametrize("shop", SHOPS)
def test_a_routes_resolver_gets_the_label_and_is_counted(shop):
    store, asked, outcomes = MemoryStore(), [], []
    answers = iter([lambda: fail(TimeoutError), lambda: 201])
    post = shop(
        lambda: next(answers)(),
        never,
        store=store,
        note=lambda request: request.headers["Order"],
        resolve_abandoned=lambda _, abandoned: asked.append((abandoned.name, abandoned.note)) or RunAgain(),
        on_outcome=outcomes.append,
    )
    assert post("/pay?customer=ada", headers={"Idempotency-Key": "k", "Order": "17"}).status_code == 500
    store.advance(120)
    assert post("/pay?customer=ada", headers={"Idempotency-Key": "k", "Order": "18"}).status_code == 201
    name = "shop POST /pay" if shop is not starlette_shop or starlette_tells_the_pattern() else "shop POST"
    assert (asked, outcomes) == ([(name, "17")], ["failed", "run_again", "executed"])


@pytest.mark.parametrize("shop", SHOPS)
@pytest.mark.parametrize("note", [lambda _: 1 / 0, lambda _: "t" * 256, lambda _: 17])
def test_a_routes_note_fails_before_begin(shop, note):
    store = MemoryStore()
    assert shop(never, never, store=store, note=note)("/pay", headers={"Idempotency-Key": "k"}).status_code == 500
    assert store._owners() == {}


def test_a_resolved_request_is_counted_once_and_gets_the_trace_id(server):
    outcomes, asked = [], []

    def resolve(request, abandoned):
        asked.append((abandoned.name, abandoned.note, abandoned.trace_id))
        return Completed(Response(status_code=201))

    store = MemoryStore()
    app = layer(SimpleNamespace(url=store), lambda *_: 1 / 0, resolve_abandoned=resolve, on_outcome=outcomes.append)
    with traced():
        call(app)
    store.advance(120)
    assert [call(app).status for _ in range(2)] == [201, 201]
    assert (asked, outcomes) == ([("shop POST", "", TRACE_ID)], ["failed", "resolved", "replayed"])


def test_a_route_has_the_pattern_with_the_prefixes_of_its_routers(server):
    app, outer = fastapi.FastAPI(), fastapi.APIRouter()
    router = fastapi.APIRouter(route_class=idempotent_route(policy(server)))
    router.post("/{order}")(lambda order: label_in(Store(server.url), KEY)[0])
    outer.include_router(router, prefix="/payments")
    app.include_router(outer, prefix="/{tenant}")
    assert call(app, "/acme/payments/17").body == b'"shop POST /{tenant}/payments/{order}"'


def test_a_long_namespace_is_shortened(proxy):
    assert call(layer(proxy, raw(201), namespace="n" * 8000)).status == 201
    assert proxy.commands[0][-2:] == [b"NAME", derived_name("n" * 8000 + " POST").encode()]


@pytest.mark.parametrize(("keep", "words"), [(None, {b"KEEP", b"SLIDING"}), (True, {b"KEEP"}), (False, set())])
def test_keep_unresolved_has_three_states(proxy, keep, words):
    assert call(layer(proxy, raw(201), keep_unresolved=keep)).status == 201
    assert {b"KEEP", b"SLIDING"}.intersection(proxy.commands[0]) == words


@pytest.mark.parametrize(("retention_days", "idle_days"), [(1, 7), (30, 30)])
def test_a_failed_request_stays_while_its_client_retries(retention_days, idle_days):
    store = MemoryStore(max_retention=30 * DAY)
    options = {"retention": retention_days * DAY, "max_retention": 30 * DAY}
    app = layer(SimpleNamespace(url=store), lambda *_: 1 / 0, **options)
    assert call(app).error
    for _ in range(3):
        store.advance(idle_days * DAY)
        assert call(app).status == 409
    store.advance(idle_days * DAY + 3600)
    assert call(app).error

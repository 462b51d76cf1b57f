"""What Python adds to operations: threads, tasks, cancellation, signatures and spans."""

import asyncio
import inspect
import sys
from dataclasses import dataclass
from types import SimpleNamespace

import celery
import pytest
from asgi_client import call, layer, raw
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from support import PATIENCE, example, fail, never

import idemd
from idemd import AsyncExecutor, Executor, MemoryStore, Pending


def test_the_example_of_the_manual(spawn, tmp_path):
    (tmp_path / "test_charge.py").write_text(example("test_charge.py", ""))
    assert spawn(sys.executable, "-m", "pytest", "-q").wait(PATIENCE) == 0


def test_a_frozen_exception_passes_through():
    @dataclass(frozen=True)
    class DeclinedError(Exception):
        pass

    with pytest.raises(DeclinedError):
        Executor(MemoryStore(), prefix="t:").run_operation("k", lambda _: fail(DeclinedError()))


def test_digest_sorts_the_text_of_keys():
    assert idemd.digest({9: "a", 10: "b"}) == idemd.digest('{"10":"b","9":"a"}')


def test_work_with_the_wrong_parameters_leaves_no_record():
    store = MemoryStore()
    once = Executor(store, prefix="t:")
    with pytest.raises(idemd.InvalidError, match="no argument"):
        once.run_once("k", lambda op: 1)
    with pytest.raises(idemd.InvalidError, match="one argument, the operation"):
        once.run_operation("k", lambda: 1)
    assert not store._records


def test_a_refused_renewal_cancels_the_work_and_leaves_no_task():
    store, operations = MemoryStore(), []

    async def work(op):
        operations.append(op)
        store.advance(3)
        await asyncio.Event().wait()

    async def main():
        with pytest.raises(idemd.HoldLostError):
            await AsyncExecutor(store, prefix="t:", hold=3, renew_for=600).run_operation("k", work)
        await asyncio.sleep(0)
        assert (asyncio.current_task().cancelling(), len(asyncio.all_tasks())) == (0, 1)

    asyncio.run(main())
    assert operations[0].hold_lost


def test_cancelling_a_call_ends_its_renewal_and_leaves_repeatable_work_pending():
    store = MemoryStore()

    async def cancel():
        asyncio.current_task().cancel()
        await asyncio.sleep(PATIENCE)

    async def main():
        once = AsyncExecutor(store, prefix="t:", renew_for=600, repeatable=True)
        with pytest.raises(asyncio.CancelledError):
            await asyncio.create_task(once.run_once("k", cancel))
        assert await once.idle(PATIENCE)
        assert (len(asyncio.all_tasks()), await once.execute_once("k", never)) == (1, Pending())

    asyncio.run(main())


def test_the_queue_does_not_see_the_operation():
    once = Executor(MemoryStore(), prefix="t:")

    @celery.Celery(set_as_current=False).task(bind=True)
    @once.task("{order}", fingerprint=None, operation=True)
    def pay(op, self, order, cents=5):
        return [op.key, self.name.endswith("pay"), cents]

    assert (pay("a"), str(inspect.signature(pay.run))) == (["a", True, 5], "(order, cents=5)")
    with pytest.raises(idemd.InvalidError, match="first parameter"):
        once.task("b{order}", operation=True)(lambda *, order: 1)


def test_a_task_has_its_own_repeatable():
    store = MemoryStore()
    once = Executor(store, prefix="t:", repeatable=True, repeat_for=100)
    for name, options, runs in [("a", {}, 2), ("b", {"repeatable": False}, 1), ("c", {"repeat_for": 150}, 3)]:
        task = once.task(name + "{order}", **options)(lambda order: 1 / 0)
        for error in [ZeroDivisionError] * runs + [idemd.AbandonedError]:
            with pytest.raises(error):
                task(1)
            store.advance(60)
    with pytest.raises(idemd.InvalidError, match="repeat_for is nan"):
        once.task("d{order}", repeat_for=float("nan"))
    with pytest.raises(idemd.InvalidError, match="repeatable excludes abort_on_error"):
        Executor(store, prefix="t:", abort_on_error=True).task("{order}", repeatable=True)


def test_spans_have_only_an_outcome_and_a_name():
    exporter, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    trace.set_tracer_provider(provider)
    store = MemoryStore()
    once = Executor(store, prefix="t:")

    async def work(_):
        assert [once.run_once("secret2", each) for each in (lambda: "secret", never)] == ["secret"] * 2
        raise ValueError("secret")

    with pytest.raises(ValueError):
        asyncio.run(AsyncExecutor(store, prefix="t:").run_operation("secret", work))
    assert once.execute_operation("secret", never, name="charge", note="secret") == Pending()
    store.advance(60)
    with pytest.raises(idemd.AbandonedError):
        once.run_operation("secret", never)
    with pytest.raises(ValueError):
        once.run_operation("", never)
    assert once.run_once("secret", never, resolve_abandoned=lambda _: idemd.Completed("secret")) == "secret"
    app = layer(SimpleNamespace(url=store), raw(201))
    assert [call(app, key=key).status for key in ("secret", "secret", None)] == [201, 201, 400]
    spans = exporter.get_finished_spans()
    exporter.shutdown()
    executed, replayed, *calls = [each for each in spans if each.name == "idem_execute_once"]
    assert [each.attributes["outcome"] for each in calls] == ["work", "pending", "abandoned", "invalid", "resolved"]
    assert [each.attributes.get("name") for each in calls] == [None, "charge", None, None, None]
    assert [each.attributes["outcome"] for each in (executed, replayed)] == ["executed", "replayed"]
    assert executed.parent.span_id == replayed.parent.span_id == calls[0].context.span_id
    requests = [dict(each.attributes) for each in spans if each.name == "idempotent_request"]
    assert requests == [{"outcome": each, "name": "shop POST"} for each in ("executed", "replayed", "refused")]
    assert not any("secret" in each.to_json() for each in spans)


def test_the_optional_packages_are_optional(spawn):
    code = """
import sys, types
sys.modules.update(opentelemetry=None, cryptography=None)
import idemd, pytest
once = idemd.Executor(idemd.MemoryStore(), prefix="t:")
assert once.run_once("k", int) == 0
ring = types.SimpleNamespace(fingerprint_secret=bytes(32), current=print, lookup=print)
with pytest.raises(ImportError, match="pip install cryptography"):
    idemd.Executor(idemd.MemoryStore(), prefix="t:", key_ring=ring)
"""
    assert spawn(sys.executable, "-c", code).wait(PATIENCE) == 0

"""What Python adds to operations: threads, tasks, cancellation, signatures and spans."""

import asyncio
import cProfile
import inspect
import pickle
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from types import SimpleNamespace

import celery
import pytest
from asgi_client import call, layer, raw
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from support import PATIENCE, example, fail, never, until

import idemd
from idemd import AsyncExecutor, Executor, MemoryStore, Pending


class Watched(MemoryStore):
    """Lists the keys of EXTEND. Until `release`, the COMPLETE of `t:stuck` occupies the settler."""

    def __init__(self):
        super().__init__()
        self.extended, self.release = [], threading.Event()

    def extend(self, key, *args):
        self.extended.append(key)
        return super().extend(key, *args)

    def complete(self, key, *args):
        if key == b"t:stuck" and not self.release.is_set():
            if threading.current_thread().name == "idemd-settler":
                self.release.wait(PATIENCE)
            raise idemd.StoreError("refused")
        return super().complete(key, *args)


def test_the_examples_of_the_manual():
    exec(example("test_charge.py", ""), {})
    store, effects = MemoryStore(), []
    module = {"store": store, "bank": SimpleNamespace(authorize=lambda _, key: effects.append(key) or "auth")}
    order = {"id": "a", "created_at": time.time()}
    module["ledger"] = SimpleNamespace(post=lambda *_, fence: effects.append(fence))
    module["mail"] = SimpleNamespace(send=lambda _: fail(idemd.NoEffect))
    exec(example("checkout.py", "URL").replace('"URL"', "store"), module)
    with pytest.raises(idemd.NoEffectError, match="step 'receipt'"):
        module["pay"](order)
    store.advance(30)
    module["mail"].send = effects.append
    assert (module["pay"](order), len(effects)) == ("auth", 3)
    with pytest.raises(idemd.AbandonedError, match=r"step 'authorize'.*forgotten"):
        module["pay"]({"id": "old", "created_at": 1e9})


def test_a_call_without_renewal_starts_no_thread(server, monkeypatch):
    monkeypatch.setattr(threading.Thread, "start", never)
    once = Executor(server.url, prefix="t:", resumable=True)
    assert once.run_operation("a", lambda _: 1) == once.run_operation("b", lambda op: op.step("s", lambda: 1)) == 1


def test_renewal_does_not_need_the_settler_and_its_thread_ends():
    store = Watched()
    once = Executor(store, prefix="t:", settle_for=0.001)
    with pytest.raises(idemd.UnsettledError):
        once.run_once("stuck", int)
    once.run_once("k", lambda: bool(until(lambda: store.extended)), hold=3, renew_for=600)
    store.release.set()
    until(lambda: all(each.name != "idemd-renewal" for each in threading.enumerate()))


def test_threads_cannot_share_a_step_name():
    runs = []

    def work(op):
        with ThreadPoolExecutor(8) as pool:
            for _ in range(8):
                pool.submit(op.step, "s", lambda: runs.append(1))

    with pytest.raises(idemd.InvalidError, match="used the name"):
        Executor(MemoryStore(), prefix="t:", resumable=True).run_operation("k", work)
    assert len(runs) <= 1


def test_work_that_returns_before_its_step_does_not_complete():
    async def work(op):
        op.step("s", never).close()  # a missing await, without its warning

    store = MemoryStore()
    with pytest.raises(idemd.InvalidError, match="await or join"):
        asyncio.run(AsyncExecutor(store, prefix="t:", resumable=True).run_operation("k", work))
    assert Executor(store, prefix="t:").execute_once("k", never) == Pending()


def test_a_failed_gather_waits_for_its_running_step():
    store, began = MemoryStore(), asyncio.Event()

    async def slow():
        began.set()
        return await asyncio.sleep(0.1, 1)

    async def refused():
        await began.wait()
        raise idemd.NoEffect

    once = AsyncExecutor(store, prefix="t:", resumable=True)
    with pytest.raises(idemd.NoEffectError):
        asyncio.run(once.run_operation("k", lambda op: asyncio.gather(op.step("a", slow), op.step("b", refused))))
    store.advance(60)
    assert Executor(store, prefix="t:", resumable=True).run_operation("k", lambda op: op.step("a", never)) == 1


@pytest.mark.parametrize("loses_hold", [False, True])
def test_the_cost_of_a_step_does_not_grow_with_the_running_steps(loses_hold):
    """Counts the function calls in the thread of the event loop, because a time would depend on the machine."""

    def calls_per_step(steps):
        store, all_running = MemoryStore(), asyncio.Barrier(steps)

        async def effect():
            is_first = await all_running.wait() == 0
            if loses_hold and is_first:
                store._records.clear()
            elif loses_hold:
                await asyncio.Event().wait()

        def work(op):
            return asyncio.gather(*(op.step(f"payee-{number}", effect) for number in range(steps)))

        once = AsyncExecutor(store, prefix="t:", hold=PATIENCE, renew_for=600, resumable=True)
        with cProfile.Profile() as profile, pytest.raises(idemd.HoldLostError) if loses_hold else nullcontext():
            asyncio.run(once.run_operation("k", work))
        return sum(each.callcount for each in profile.getstats()) / steps

    assert calls_per_step(1000) < 2 * calls_per_step(50)


def test_a_frozen_exception_passes_through():
    @dataclass(frozen=True)
    class DeclinedError(Exception):
        pass

    with pytest.raises(DeclinedError):
        Executor(MemoryStore(), prefix="t:", resumable=True).run_operation(
            "k", lambda op: op.step("s", lambda: fail(DeclinedError()))
        )


def test_digest_sorts_the_text_of_keys():
    assert idemd.digest({9: "a", 10: "b"}) == idemd.digest('{"10":"b","9":"a"}')


def test_an_operation_ends_with_its_work():
    once, kept = Executor(MemoryStore(), prefix="t:"), []
    once.run_operation("k", kept.append, resumable=True)
    with pytest.raises(ValueError, match="the call has ended"):
        kept[0].step("late", never)


@pytest.mark.parametrize(
    ("step", "kind"),
    [
        (lambda op: op.step("s", asyncio.sleep), "invalid"),
        (lambda op: op.step("s", lambda op: 1), "invalid"),
        (lambda op: op.step("s", never, repeatable=True, repeat_for=float("nan")), "invalid"),
        (lambda op: op.step("s", object), "unstorable"),
        (lambda op: op.step("outer", lambda: op.step("s", lambda: fail(idemd.NoEffect))), "no_effect"),
    ],
)
def test_the_error_of_a_step_survives_pickle(step, kind):
    once = Executor(MemoryStore(), prefix="t:")
    with pytest.raises(idemd.IdemError) as raised:
        once.run_operation("k", step, resumable=True)
    error = pickle.loads(pickle.dumps(raised.value))
    assert (error.kind, error.step, str(error).count("step 's'")) == (kind, "s", 1)
    assert once.execute_once("k", never) == Pending()


def test_no_effect_in_a_repeat_does_not_promise_another_run():
    store = MemoryStore()
    once = Executor(store, prefix="t:", resumable=True)

    def pay(error):
        once.run_operation("k", lambda op: op.step("s", lambda: fail(error), repeatable=True))

    with pytest.raises(idemd.NoEffectError, match="a retry runs it again"):
        pay(idemd.NoEffect)
    store.advance(60)
    with pytest.raises(TimeoutError):
        pay(TimeoutError)
    store.advance(60)
    with pytest.raises(idemd.NoEffectError, match="an earlier one may have had, so the record stays pending"):
        pay(idemd.NoEffect)


def test_a_resolver_cannot_abort_the_operation_around_it():
    store = MemoryStore()
    once = Executor(store, prefix="t:", resumable=True)
    with pytest.raises(ZeroDivisionError):
        once.run_operation("k", lambda op: op.step("s", lambda: 1 / 0))
    store.advance(60)
    with pytest.raises(idemd.InvalidError, match="return None"):
        once.run_operation("k", lambda op: op.step("s", never, resolve_abandoned=lambda *_: fail(idemd.NoEffect)))
    assert once.execute_operation("k", never) == Pending()


def test_a_lost_hold_cancels_the_steps_of_other_tasks():
    store, tasks = MemoryStore(), []

    async def hang():
        store.advance(3)
        await asyncio.Event().wait()

    async def work(op):
        tasks.append(asyncio.create_task(op.step("s", hang)))
        await asyncio.Event().wait()

    async def main():
        with pytest.raises(idemd.HoldLostError):
            await AsyncExecutor(store, prefix="t:", hold=3, renew_for=600, resumable=True).run_operation("k", work)
        with pytest.raises(idemd.HoldLostError, match="step 's'"):
            await asyncio.wait_for(tasks[0], PATIENCE)
        await asyncio.sleep(0)
        assert (asyncio.current_task().cancelling(), len(asyncio.all_tasks())) == (0, 1)

    asyncio.run(main())


def test_cancelling_a_call_ends_its_renewal_and_leaves_a_repeatable_step_pending():
    store = MemoryStore()

    async def cancel():
        asyncio.current_task().cancel()
        await asyncio.sleep(PATIENCE)

    async def main():
        once = AsyncExecutor(store, prefix="t:", renew_for=600, resumable=True)
        with pytest.raises(asyncio.CancelledError):
            await asyncio.create_task(once.run_operation("k", lambda op: op.step("s", cancel, repeatable=True)))
        assert await once.idle(PATIENCE)
        assert (len(asyncio.all_tasks()), list(store._records)) == (1, [b"t:k", b"t:k#s"])

    asyncio.run(main())


def test_a_step_that_times_out_ends_the_attempt():
    """The first bank may have charged the card, and the next attempt would not take the fallback."""

    async def work(op):
        async def hang():
            timeout.reschedule(0)
            await asyncio.Event().wait()

        with suppress(TimeoutError):
            async with asyncio.timeout(None) as timeout:
                return await op.step("bank-a", hang)
        return await op.step("bank-b", never)

    store = MemoryStore()
    with pytest.raises(idemd.WorkError, match="step 'bank-a'"):
        asyncio.run(AsyncExecutor(store, prefix="t:", resumable=True).run_operation("k", work))
    assert list(store._records) == [b"t:k", b"t:k#bank-a"]


def test_a_task_group_fails_with_the_error_of_its_first_failed_step():
    async def work(op):
        both_running = asyncio.Barrier(2)

        async def effect(then):
            await both_running.wait()
            await then()

        async with asyncio.TaskGroup() as group:
            group.create_task(op.step("cancelled", lambda: effect(asyncio.Event().wait)))
            group.create_task(op.step("failed", lambda: effect(lambda: 1 / 0)))

    with pytest.raises(ZeroDivisionError):
        asyncio.run(AsyncExecutor(MemoryStore(), prefix="t:", resumable=True).run_operation("k", work))


def test_the_queue_does_not_see_the_operation():
    once = Executor(MemoryStore(), prefix="t:")

    @celery.Celery(set_as_current=False).task(bind=True)
    @once.task("{order}", operation=True)
    def pay(op, self, order, cents=5):
        return [op.key, self.name.endswith("pay"), cents]

    assert (pay("a"), str(inspect.signature(pay.run))) == (["a", True, 5], "(order, cents=5)")
    with pytest.raises(idemd.InvalidError, match="first parameter"):
        once.task("b{order}", operation=True)(lambda *, order: 1)
    with pytest.raises(ValueError, match="operation=True"):
        once.task("c{order}", resumable=True)


def test_a_task_has_its_own_repeatable():
    store = MemoryStore()
    once = Executor(store, prefix="t:", repeatable=True, repeat_for=100)
    for name, options, runs in [("a", {}, 2), ("b", {"repeatable": False}, 1), ("c", {"repeat_for": 150}, 3)]:
        task = once.task(name + "{order}", **options)(lambda order: 1 / 0)
        for error in [ZeroDivisionError] * runs + [idemd.AbandonedError]:
            with pytest.raises(error):
                task(1)
            store.advance(60)
    with pytest.raises(idemd.InvalidError, match="repeatable excludes resumable"):
        once.task("d{order}", operation=True, resumable=True)
    with pytest.raises(idemd.InvalidError, match="repeatable excludes abort_on_error"):
        Executor(store, prefix="t:", abort_on_error=True).task("{order}", repeatable=True)


def test_spans_have_only_an_outcome():
    exporter, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    trace.set_tracer_provider(provider)
    store = MemoryStore()

    async def work(op):
        await op.step("secret", lambda: asyncio.sleep(0, "secret"))
        await op.step("secret2", lambda: fail(ValueError("secret")))

    with pytest.raises(ValueError):
        asyncio.run(AsyncExecutor(store, prefix="t:", resumable=True).run_operation("secret", work))
    once = Executor(store, prefix="t:", resumable=True)
    assert once.execute_operation("secret", never) == Pending()
    store.advance(60)
    with pytest.raises(idemd.AbandonedError):
        once.run_operation("secret", lambda op: [op.step(name, never) for name in ("secret", "secret2")])
    with pytest.raises(ValueError):
        once.run_operation("", never)
    app = layer(SimpleNamespace(url=store), raw(201))
    assert [call(app, key=key).status for key in ("secret", "secret", None)] == [201, 201, 400]
    spans = exporter.get_finished_spans()
    exporter.shutdown()
    calls = {each.context.span_id: each for each in spans if each.name == "idem_execute_once"}
    steps = [each for each in spans if each.name == "idem_step" and each.parent.span_id in calls]
    assert [each.attributes["outcome"] for each in calls.values()] == ["work", "pending", "abandoned", "invalid"]
    assert [each.attributes["outcome"] for each in steps] == ["executed", "work", "replayed", "abandoned"]
    requests = [dict(each.attributes) for each in spans if each.name == "idempotent_request"]
    assert requests == [{"outcome": each} for each in ("executed", "replayed", "refused")]
    assert not any("secret" in each.to_json() for each in spans)


def test_the_optional_packages_are_optional(spawn):
    code = """
import sys, types
sys.modules.update(opentelemetry=None, cryptography=None)
import idemd, pytest
once = idemd.Executor(idemd.MemoryStore(), prefix="t:", resumable=True)
assert once.run_operation("k", lambda op: op.step("s", int)) == 0
ring = types.SimpleNamespace(fingerprint_secret=bytes(32), current=print, lookup=print)
with pytest.raises(ImportError, match="pip install cryptography"):
    idemd.Executor(idemd.MemoryStore(), prefix="t:", key_ring=ring)
"""
    assert spawn(sys.executable, "-c", code).wait(PATIENCE) == 0

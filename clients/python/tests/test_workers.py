"""The manual's examples, with real Celery, RQ and uvicorn processes."""

import asyncio
import http.client
import runpy
import shutil
import signal
import sys
import time
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import redis
import rq
from support import PATIENCE, ROOT, Payments, example, fail, free_port, lose_command, lose_reply, never, until

from idemd import AbandonedError, ConflictError, MemoryStore, PendingError, UnstorableError

NOW = time.time()


@pytest.fixture
def charges(tmp_path, monkeypatch):
    """Provides the examples' `shop` module, and returns a function that lists the charged orders."""
    shutil.copy(Path(__file__).parent / "sites/shop.py", tmp_path)
    (tmp_path / "charges").touch()
    monkeypatch.syspath_prepend(tmp_path)
    return lambda: sorted((tmp_path / "charges").read_text().split())


def slowly_lose_command(forward):
    """A process that does not wait for its settler exits during this pause."""
    time.sleep(0.3)


def test_the_first_call(server, capsys):
    exec(example("first.py", server.url), {})
    assert f"```text\n{capsys.readouterr().out}```" in (ROOT / "clients/python/README.md").read_text()


def test_the_payment(monkeypatch):
    def pay(order, cents=5, created_at=NOW):
        return module["pay"](SimpleNamespace(id=order, cents=cents, created_at=created_at))

    store, rows, bank = MemoryStore(), {}, Mock(Declined=PermissionError)
    db = SimpleNamespace(find_order=rows.get, insert_order=lambda *_: fail(OSError))
    exec(example("shop.py", ""), shop := {"bank": bank, "db": db})
    monkeypatch.setitem(sys.modules, "shop", SimpleNamespace(**shop))
    exec(example("payments.py", "URL").replace('"URL"', "store"), module := {"store": store})
    bank.charge.side_effect = [bank.Declined, TimeoutError, "ch_1", "ch_1"]
    assert pay("a") == pay("a") == {"declined": True}
    for error in (TimeoutError, OSError):
        with pytest.raises(error):
            pay("b")
        with pytest.raises(PendingError) as pending:
            pay("b")
        store.advance(pending.value.retry_after)
    db.insert_order = lambda order_id, charge, cents: rows.setdefault(order_id, {"charge": charge})
    assert pay("b") == pay("b") == {"charge": "ch_1"}
    assert [call.kwargs["idempotency_key"] for call in bank.charge.call_args_list[1:]] == [*rows] * 3
    with pytest.raises(ConflictError):
        pay("b", cents=6)
    with pytest.raises(AbandonedError):
        pay("forgotten", created_at=NOW - 30 * 86_400)


def test_worker(server):
    class Queue(list):
        def ack(self, order):
            acknowledged.append(order.id)

        def reject(self, order):
            raise ConflictError(order.id)

    charged, acknowledged = [], []
    orders = [("a", 5), ("a", 5), ("b", 5), ("a", 6)]
    queue = Queue(SimpleNamespace(id=name, card="visa", cents=cents, created_at=NOW) for name, cents in orders)
    code = example("worker.py", server.url, page="README.md")
    with pytest.raises(ConflictError):
        exec(
            code,
            {"queue": queue, "db": Payments(), "charge": lambda _, idempotency_key: charged.append(idempotency_key)},
        )
    assert (charged, acknowledged) == (["a", "b"], ["a", "a", "b"])


def test_async_worker(server):
    module = {}
    exec(example("async_worker.py", server.url), module)
    for module["charge"] in (lambda _: asyncio.sleep(0, "receipt"), never):
        assert asyncio.run(module["handle"]({"id": "a", "cents": 5, "created_at": NOW})) == "receipt"
    with pytest.raises(ConflictError):
        asyncio.run(module["handle"]({"id": "a", "cents": 6, "created_at": NOW}))


def test_parent_and_forked_child_each_settle_before_they_exit(server, proxy, spawn):
    code = f"""
import asyncio, contextlib, idemd, os, time
once = idemd.AsyncExecutor("{proxy.url}", prefix="t:", settle_for=60)

async def leave_unsettled(key):
    call = asyncio.create_task(once.run_once(key, lambda: asyncio.sleep(0)))
    while not once.unsettled:
        await asyncio.sleep(0.01)

asyncio.run(leave_unsettled("parent"))
if os.fork() == 0:
    asyncio.run(leave_unsettled("child"))
"""
    proxy.faults["COMPLETE"] = lose_command
    parent = spawn(sys.executable, "-c", code)
    until(lambda: server.state("t:child") == "pending")
    tries = len(proxy.actions)
    until(lambda: len(proxy.actions) > tries + 4)
    proxy.faults.clear()
    assert parent.wait(PATIENCE) == 0
    until(lambda: server.state("t:parent") == server.state("t:child") == "completed")


def test_a_forked_child_does_not_share_a_connection(server, spawn):
    code = f"""
import idemd, os
once = idemd.Executor("{server.url}", prefix="t:")
once.run_once("k", int)
if os.fork() == 0:
    os._exit(once.run_once("k", int))
assert os.wait()[1] == once.run_once("k", int) == 0
"""
    before = server.redis.info()["total_connections_received"]
    assert spawn(sys.executable, "-c", code).wait(PATIENCE) == 0
    assert server.redis.info()["total_connections_received"] == before + 2


def test_an_event_loop_completes_after_the_main_thread_has_returned(server, spawn):
    code = f"""
import asyncio, idemd, threading
once = idemd.AsyncExecutor("{server.url}", prefix="t:")
running = threading.Event()

async def work():
    running.set()
    threading.main_thread().join()

threading.Thread(target=lambda: asyncio.run(once.run_once("k", work))).start()
running.wait()
"""
    assert (spawn(sys.executable, "-c", code).wait(PATIENCE), server.state("t:k")) == (0, "completed")


def test_celery(server, proxy, redis_url, spawn, charges, tmp_path):
    # Celery publishes a retry before it stores the state RETRY, which can thus overwrite the result of that retry.
    results_only = f"""
app.conf.result_backend = {redis_url!r}
type(app.backend).mark_as_retry = lambda *args, **options: None
"""
    (tmp_path / "tasks.py").write_text(example("tasks.py", proxy.url, redis_url) + results_only)
    proxy.once("BEGIN", lose_reply)
    options = "--concurrency", 2, "--loglevel", "INFO", "--without-mingle", "--without-gossip"
    spawn(sys.executable, "-m", "celery", "-A", "tasks", "worker", *options)
    task = runpy.run_path(str(tmp_path / "tasks.py"), run_name="tasks")["charge_order"]

    amounts = {"a": 5, "rich": 7, "unstorable": 8}

    def results(*orders):
        ids = [task.delay(order, cents=amounts[order], created=datetime.now(UTC)).id for order in orders]
        return [
            until(
                lambda id=id: (
                    (meta := task.backend.get_task_meta(id))["status"] in ("SUCCESS", "FAILURE") and meta["result"]
                )
            )
            for id in ids
        ]

    assert results("a", "rich", "a", "rich") == [{"cents": 5}, list(sys.modules["shop"].RICH)] * 2
    # A retry would end with another error, or only after it had run the work again.
    assert isinstance(results("unstorable")[0], UnstorableError)
    with pytest.raises(ConflictError):
        task("a", cents=6, created=NOW)
    assert charges() == ["plain", "rich", "unstorable"]


def test_rq(server, proxy, redis_url, spawn, charges, tmp_path):
    (tmp_path / "jobs.py").write_text(example("jobs.py", proxy.url))
    module = runpy.run_path(str(tmp_path / "jobs.py"), run_name="jobs")
    queue = rq.Queue(connection=redis.from_url(redis_url))
    jobs = [module["enqueue"](queue, "a", 5, NOW) for _ in range(3)]
    permanent = [module["enqueue"](queue, "unstorable", 8, NOW), module["enqueue"](queue, "a", 6, NOW)]
    proxy.once("BEGIN", lose_reply)
    proxy.once("ABORT", slowly_lose_command)
    spawn(sys.executable, "-m", "rq.cli", "worker", "--url", redis_url)
    # The test does not wait for an exit. With redis-py 8.2, RQ can hang when it stops its own subscription.
    until(lambda: permanent[-1].get_status() == "failed")
    assert [job.return_value() for job in jobs] == [None, {"cents": 5}, {"cents": 5}]
    assert [job.get_status() for job in [jobs[0], *permanent]] == ["scheduled", "failed", "failed"]
    assert charges() == ["plain", "unstorable"]


@pytest.mark.parametrize("queue", ["celery", "rq"])
def test_a_queue_renews_and_repeats_an_operation(server, redis_url, spawn, charges, tmp_path, queue):
    """The first child dies between two effects, after it has renewed its hold."""
    code = f"""
import celery, idemd, os, redis, shop, time
app = celery.Celery(broker={redis_url!r})
once = idemd.Executor({server.url!r}, prefix="t:")
effects = idemd.Executor({server.url!r}, prefix="effect:")

@once.task("{{order}}", hold=3, renew_for=600, repeatable=True, operation=True)
def pay(operation, order):
    effects.run_once(operation.derive("charge"), lambda: shop.charge(order))
    if not os.path.exists("died"):
        hold_until = lambda: redis.from_url({server.url!r}, protocol=2).execute_command("IDEM", "t:a", "INSPECT")[-3]
        first = hold_until()
        while hold_until() == first:
            time.sleep(0.05)
        open("died", "w").close()
        os._exit(1)
    effects.run_once(operation.derive("receipt"), lambda: shop.charge("receipt"))

task = app.task(name="pay")(pay)
"""
    (tmp_path / "payments.py").write_text(code)
    module = runpy.run_path(str(tmp_path / "payments.py"), run_name="payments")
    if queue == "celery":
        spawn(
            sys.executable, "-m", "celery", "-A", "payments", "worker", "-c", 1, "--without-mingle", "--without-gossip"
        )
        enqueue = module["task"].delay
        with pytest.raises(TypeError, match="positional argument"):
            enqueue("a", "b")
    else:
        spawn(sys.executable, "-m", "rq.cli", "worker", "--url", redis_url)
        enqueue = partial(rq.Queue(connection=redis.from_url(redis_url)).enqueue, module["pay"])
    enqueue("a")
    until((tmp_path / "died").exists)
    server.abandon("t:a")
    enqueue("a")
    until(lambda: server.state("t:a") == "completed")
    assert charges() == ["a", "receipt"]


def test_uvicorn(server, proxy, spawn, charges, tmp_path):
    def post(key, cents=5, body=b""):
        client = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
        client.request("POST", f"/payments?cents={cents}", body, {"Authorization": "ada", "Idempotency-Key": key})
        return client

    (tmp_path / "api.py").write_text(example("api.py", proxy.url))
    port = free_port()
    uvicorn = spawn(sys.executable, "-m", "uvicorn", "api:app", "--port", port)
    proxy.once("BEGIN", lose_reply)
    assert until(lambda: post("a"), ConnectionRefusedError).getresponse().status == 503
    for marker in (None, "true"):
        response = post("a").getresponse()
        assert (response.status, response.read()) == (201, b'{"cents":5}')
        assert response.getheader("Idempotent-Replayed") == marker
    assert post("a", cents=6).getresponse().status == 409
    assert post("large", body=bytes(4 << 20)).getresponse().status == 413

    proxy.faults["COMPLETE"] = lose_command
    client = post("b")
    until(lambda: len(charges()) == 2)
    client.close()
    server.stop()
    server.start()
    proxy.faults.clear()
    until(lambda: post("b").getresponse().status == 201)
    assert len(charges()) == 2

    # SIGTERM must wait for this ABORT.
    proxy.faults.update(BEGIN=lose_reply, ABORT=slowly_lose_command)
    assert post("c").getresponse().status == 503
    uvicorn.send_signal(signal.SIGTERM)
    tries = len(proxy.actions)
    until(lambda: len(proxy.actions) > tries + 1)
    proxy.faults.clear()
    until(lambda: server.redis.info()["idem_pending_records"] == 0)


def test_the_readmes_worker_survives_a_failed_charge_for_longer_than_its_retention(server):
    class Queue(list):
        def ack(self, order):
            acknowledged.append(order.id)

        def retry_later(self, order, reason):
            reasons.append(reason)

    def deliver(charge):
        exec(code, {"queue": Queue([order]), "charge": charge, "db": db})
        return acknowledged

    def time_out(order, idempotency_key):
        keys.add(idempotency_key)
        raise TimeoutError("the provider did not answer")

    db, keys, acknowledged, reasons = Payments(), set(), [], []
    order = SimpleNamespace(id="a", card="visa", cents=5, created_at=time.time())
    code = example("worker.py", server.url, page="README.md")
    code = code.replace("hold=60, retention=7 * 86_400", "hold=0.5, retention=1")
    until(lambda: deliver(time_out) or keys)
    server.redis.set("timer", 1, px=1100)
    until(lambda: deliver(time_out) or not server.redis.exists("timer"))
    assert (keys, acknowledged, server.state("shop:charge:a")) == ({"a"}, [], "pending")
    assert any(isinstance(reason, TimeoutError) for reason in reasons)
    until(lambda: deliver(lambda order, idempotency_key: "receipt"))
    assert (db, acknowledged) == ({"a": "receipt"}, ["a"])

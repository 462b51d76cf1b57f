"""The manual's examples, with real Celery, RQ and uvicorn processes."""

import asyncio
import http.client
import runpy
import shutil
import signal
import sys
import time
from functools import partial
from pathlib import Path
from types import ModuleType, SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import redis
import rq
from support import PATIENCE, ROOT, example, free_port, lose_command, lose_reply, until

from idemd import (
    AbandonedError,
    ConflictError,
    MemoryStore,
    PendingError,
    StoreError,
    UnconfirmedError,
    UnstorableError,
)


@pytest.fixture
def charges(tmp_path, monkeypatch):
    """Provides the examples' `shop` module, and returns a function that lists the charged orders."""
    shutil.copy(Path(__file__).parent / "sites/shop.py", tmp_path)
    (tmp_path / "charges").touch()
    monkeypatch.syspath_prepend(tmp_path)
    return lambda: sorted((tmp_path / "charges").read_text().split())


def new_order(order_id, card_token="visa", cents=5):
    return {"id": order_id, "card_token": card_token, "cents": cents, "created_at": time.time()}


def slowly_lose_command(forward):
    """A process that does not wait for its confirmer exits during this pause."""
    time.sleep(0.3)


def test_the_first_call(server, capsys):
    exec(example("first.py", server.url), {})
    assert f"```text\n{capsys.readouterr().out}```" in (ROOT / "clients/python/README.md").read_text()


@pytest.mark.parametrize(
    ("name", "page"),
    [("worker.py", "README.md"), ("worker.py", "docs/guides/worker.md"), ("sms.py", "docs/guides/messages.md")],
)
def test_the_first_pages_have_the_same_workers(name, page):
    assert example(name, "URL", page=page) == example(name, "URL")


def test_the_worker(monkeypatch):
    def deliver(order_id, cents=5):
        worker["handle"](SimpleNamespace(**new_order(order_id, cents=cents)))
        action, (_, value), _ = queue.method_calls[-1]
        return action, type(value) if isinstance(value, Exception) else value

    store, bank, queue = MemoryStore(), Mock(Declined=PermissionError), Mock()
    monkeypatch.setitem(sys.modules, "shop", SimpleNamespace(bank=bank, queue=queue))
    exec(example("worker.py", "URL").replace('"URL"', "store"), worker := {"store": store})
    bank.charge.side_effect = [bank.Declined, TimeoutError, TimeoutError, "ch_2"]
    bank.find_charge.side_effect = lambda reference: {"charged": "ch_1"}.get(reference)
    assert deliver("declined") == deliver("declined") == ("ack", "declined")
    for order_id, receipt in [("charged", "ch_1"), ("dropped", "ch_2")]:
        assert deliver(order_id) == ("retry_later", TimeoutError)
        # Unlike a result, an unresolved order outlasts the retention.
        store.advance(8 * 86_400)
        assert deliver(order_id) == deliver(order_id) == ("ack", receipt)
        assert deliver(order_id, cents=6) == ("dead_letter", ConflictError)
    assert bank.charge.call_count == 4


def test_the_sweep(monkeypatch):
    store, bank, queue = MemoryStore(), Mock(Declined=PermissionError), Mock()
    monkeypatch.setitem(sys.modules, "shop", SimpleNamespace(bank=bank, queue=queue))
    exec(example("worker.py", "URL").replace('"URL"', "store"), worker := {"store": store})
    monkeypatch.setitem(sys.modules, "worker", SimpleNamespace(**worker))
    bank.charge.side_effect = TimeoutError
    bank.find_charge.side_effect = lambda reference: {"charged": "ch_1"}.get(reference)
    for order_id in ("charged", "dropped"):
        worker["handle"](SimpleNamespace(**new_order(order_id)))
    store.advance(60)
    exec(example("sweep.py", "URL"), {})
    queue.enqueue.assert_called_once_with("dropped")
    assert [store.inspect(b"shop:charge:" + key).is_pending for key in (b"charged", b"dropped")] == [False, True]


# Each row has the errors of the protected function before its receipt, and the number of runs that the queue allows.
QUEUE_ROWS = [
    ([PendingError(""), StoreError(""), UnconfirmedError("")] * 2 + [TimeoutError()] * 2, 9),
    ([TimeoutError(), PendingError(""), AbandonedError(""), TimeoutError()], 4),
    ([ConflictError("")], 1),
]


@pytest.mark.parametrize(("errors", "runs"), QUEUE_ROWS)
def test_only_failures_use_up_the_retries_of_celery(charges, errors, runs):
    code = example("tasks.py", "URL", "memory://").replace('"URL"', "store").replace("<= 120", "<= 2")
    exec(code, module := {"store": MemoryStore(), "__name__": f"tasks_{runs}"})
    pay = module["pay"] = Mock(side_effect=[*errors, "receipt"])
    result = module["charge_order"].apply([new_order("17")])
    assert (pay.call_count, result.successful()) == (runs, runs > len(errors))


@pytest.mark.parametrize(("errors", "runs"), QUEUE_ROWS)
def test_only_failures_use_up_the_retries_of_rq(redis_url, charges, monkeypatch, errors, runs):
    code = example("jobs.py", "URL").replace('"URL"', "store").replace("max=120, interval=30", "max=2")
    monkeypatch.setitem(sys.modules, "jobs", module := ModuleType("jobs"))
    module.store = MemoryStore()
    exec(code, vars(module))
    module.charge_order = Mock(side_effect=[*errors, "receipt"])
    queue = rq.Queue(connection=redis.from_url(redis_url))
    job, worker = module.enqueue(queue, new_order("17")), rq.SimpleWorker([queue], connection=queue.connection)
    while waiting := queue.dequeue_any([queue], None, connection=queue.connection):
        worker.execute_job(*waiting)
    assert (module.charge_order.call_count, job.get_status()) == (runs, "finished" if runs > len(errors) else "failed")


def test_the_async_worker(monkeypatch):
    def deliver(order_id, cents=5):
        return asyncio.run(worker["handle"](SimpleNamespace(**new_order(order_id, cents=cents))))

    store, bank = MemoryStore(), AsyncMock(Declined=PermissionError)
    monkeypatch.setitem(sys.modules, "shop", SimpleNamespace(bank=bank))
    exec(example("async_worker.py", "URL").replace('"URL"', "store"), worker := {"store": store})
    bank.charge.side_effect, bank.find_charge.return_value = [bank.Declined, TimeoutError], "ch_1"
    assert deliver("a") == deliver("a") == "declined"
    with pytest.raises(TimeoutError):
        deliver("b")
    store.advance(60)
    assert deliver("b") == "ch_1"
    with pytest.raises(ConflictError):
        deliver("b", cents=6)


def test_parent_and_forked_child_each_confirm_before_they_exit(server, proxy, spawn):
    code = f"""
import asyncio, contextlib, idemd, os, time
once = idemd.AsyncExecutor("{proxy.url}", prefix="t:", confirm_for=60)

async def leave_unconfirmed(key):
    call = asyncio.create_task(once.run_once(key, lambda: asyncio.sleep(0)))
    while not once.unconfirmed:
        await asyncio.sleep(0.01)

asyncio.run(leave_unconfirmed("parent"))
if os.fork() == 0:
    asyncio.run(leave_unconfirmed("child"))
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
    def enqueue(card):
        return task.delay(order=new_order(card, card)).id

    def result(task_id):
        until(lambda: task.backend.get_task_meta(task_id)["status"] in ("SUCCESS", "FAILURE"))
        return task.backend.get_task_meta(task_id)["result"]

    # Celery publishes a lost task again before it stores the state RETRY, which can thus overwrite the next result.
    results_only = f"""
app.conf.result_backend = {redis_url!r}
type(app.backend).mark_as_retry = lambda *args, **options: None
"""
    code = example("tasks.py", proxy.url, redis_url).replace("countdown=30", "countdown=0")
    (tmp_path / "tasks.py").write_text(code + results_only)
    options = "--concurrency", 2, "--loglevel", "INFO", "--without-mingle", "--without-gossip"
    spawn(sys.executable, "-m", "celery", "-A", "tasks", "worker", *options)
    task = runpy.run_path(str(tmp_path / "tasks.py"), run_name="tasks")["charge_order"]

    # The child is killed after its charge. Its redelivery asks again and again, until the hold has ended.
    killed = enqueue("killing")
    until(lambda: proxy.actions.count("BEGIN") > 3)
    server.end_hold("shop:charge:killing")
    assert result(killed) == "found"

    # The bank times out after its charge, and only a retry can lead to the resolver.
    begun = proxy.actions.count("BEGIN")
    timed_out = enqueue("slow")
    until(lambda: proxy.actions.count("BEGIN") > begun + 1)
    server.end_hold("shop:charge:slow")
    assert result(timed_out) == "found"

    tasks = [enqueue(card) for card in ["visa", "rich", "empty"] * 2]
    assert [result(each) for each in tasks] == [{"cents": 5}, list(sys.modules["shop"].RICH), "declined"] * 2
    assert isinstance(result(enqueue("unstorable")), UnstorableError)
    with pytest.raises(ConflictError):
        task(new_order("visa", cents=6))
    assert charges() == ["killing", "rich", "slow", "unstorable", "visa"]


def test_celery_retries_an_error_without_an_effect(server, redis_url, spawn, charges, tmp_path):
    """With `wait=0`, the retry would fail with `PendingError` if the key were not free."""
    code = f"""
import celery, idemd, os, shop
app = celery.Celery(broker={redis_url!r})
once = idemd.Executor({server.url!r}, prefix="t:")

class RateLimited(Exception):
    pass

@app.task(name="send", autoretry_for=(RateLimited,), default_retry_delay=0)
@once.task("{{sms_id}}", no_effect_for=[RateLimited], wait=0)
def send(sms_id):
    if not os.path.exists("refused"):
        open("refused", "w").close()
        raise RateLimited
    return shop.charge(sms_id)
"""
    (tmp_path / "messages.py").write_text(code)
    spawn(sys.executable, "-m", "celery", "-A", "messages", "worker", "-c", 1, "--without-mingle", "--without-gossip")
    runpy.run_path(str(tmp_path / "messages.py"), run_name="messages")["send"].delay("a")
    until(lambda: server.state("t:a") == "completed")
    assert ((tmp_path / "refused").exists(), charges()) == (True, ["a"])


def test_rq(server, proxy, redis_url, spawn, charges, tmp_path):
    def enqueue(card):
        return module["enqueue"](queue, new_order(card, card))

    (tmp_path / "jobs.py").write_text(example("jobs.py", proxy.url).replace("prefix=", "retry_for=0, prefix="))
    module = runpy.run_path(str(tmp_path / "jobs.py"), run_name="jobs")
    queue = rq.Queue(connection=redis.from_url(redis_url))
    jobs = [enqueue(card) for card in ("visa", "visa", "visa", "empty", "killing")]
    proxy.once("BEGIN", lose_reply)
    proxy.once("ABORT", slowly_lose_command)
    spawn(sys.executable, "-m", "rq.cli", "worker", "--url", redis_url)
    # The test does not wait for an exit. With redis-py 8.2, RQ can hang when it stops its own subscription.
    until(lambda: jobs[-1].get_status() == "scheduled")
    assert [job.return_value() for job in jobs[:-1]] == [None, {"cents": 5}, {"cents": 5}, "declined"]
    assert jobs[0].get_status() == "scheduled"

    # The test takes the scheduler's place, so that it need not wait for the interval.
    begun = proxy.actions.count("BEGIN")
    queue.scheduled_job_registry.requeue(jobs[-1].id)
    until(lambda: proxy.actions.count("BEGIN") > begun + 1)
    server.end_hold("shop:charge:killing")
    assert until(lambda: jobs[-1].return_value(refresh=True)) == "found"
    conflict = module["enqueue"](queue, new_order("visa", cents=6))
    until(lambda: conflict.get_status() in ("failed", "scheduled"))
    assert conflict.get_status() == "failed"
    assert charges() == ["killing", "visa"]


@pytest.mark.parametrize("queue", ["celery", "rq"])
def test_a_queue_renews_and_repeats_an_operation(server, redis_url, spawn, charges, tmp_path, queue):
    """The first child dies between two effects, after it has renewed its hold."""
    code = f"""
import celery, idemd, os, redis, shop, time
app = celery.Celery(broker={redis_url!r})
once = idemd.Executor({server.url!r}, prefix="t:")
effects = idemd.Executor({server.url!r}, prefix="effect:")

@once.task("{{order}}", hold=3, repeatable=True, operation=True)
def pay(operation, order):
    effects.run_once(operation.derive("charge"), lambda: shop.charge(order))
    if not os.path.exists("died"):
        hold_until = lambda: redis.from_url({server.url!r}, protocol=2).execute_command("IDEM", "t:a", "INSPECT")[13]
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

    (tmp_path / "api.py").write_text(example("api.py", proxy.url).replace("wait=3", "retry_for=0"))
    port = free_port()
    uvicorn = spawn(sys.executable, "-m", "uvicorn", "api:app", "--port", port)
    proxy.once("BEGIN", lose_reply)
    assert until(lambda: post("a"), ConnectionRefusedError).getresponse().status == 503
    for marker in (None, "true"):
        response = post("a").getresponse()
        assert (response.status, response.read()) == (201, b'{"receipt":{"cents":5}}')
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

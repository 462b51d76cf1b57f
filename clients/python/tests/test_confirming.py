"""Lost replies, cancellation and restarts must leave no key pending."""

import asyncio
import itertools
import os
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from support import LONG, PATIENCE, Awaited, fail, lose_command, lose_reply, never, until

from idemd import (
    AsyncExecutor,
    Executor,
    IdemError,
    Store,
    StoreError,
    UnconfirmedError,
    _confirmer,
)


def test_a_retry_option_of_redis_py_does_not_resend_begin(executor, proxy):
    once = executor(proxy.url + "?retry_on_timeout=true", retry_for=0)
    proxy.once("BEGIN", lose_reply)
    proxy.once("ABORT", lose_command)
    with pytest.raises(StoreError):
        once.run_once("k", never)
    assert once.idle(PATIENCE)
    assert proxy.actions == ["BEGIN", "ABORT", "ABORT"]
    assert once.run_once("k", lambda: 1) == 1


def test_a_failed_abort_warns_once_and_does_not_hide_the_error(executor, proxy, caplog):
    once = executor(proxy.url, abort_on_error=True)
    proxy.faults["ABORT"] = lambda _: b"-ERR unknown action\r\n"
    for key in "ab":
        with pytest.raises(KeyError):
            once.run_once(key, lambda: fail(KeyError))
    assert caplog.text.count("may stay pending") == 1


def test_a_loading_server_refuses_begin_and_delays_complete(executor, server, spawn):
    once, loading = executor(server.url, retry_for=0, confirm_for=0.01), []

    def restart():
        server.stop()
        # A replica without its primary loads for ever.
        loading.append(spawn(os.environ["IDEMD"], "--dir", "new", "--port", server.port, "--replicaof", "127.0.0.1:1"))
        return 7

    with pytest.raises(UnconfirmedError):
        once.run_once("k", restart)
    until(lambda: server.redis.info()["total_error_replies"] >= 2, redis.ConnectionError)
    with pytest.raises(StoreError, match=r"BEGIN was not sent: .*loading") as raised:
        once.run_once("other", never)
    assert raised.value.transient
    assert not raised.value.reply_lost
    loading[0].kill()
    loading[0].wait()
    server.start()
    assert once.idle(PATIENCE)
    assert executor(server.url).run_once("k", never) == 7


@pytest.mark.parametrize(("bound", "value"), [("WAITING_MAX", 2), ("WAITING_BYTES_MAX", 20_000)])
def test_calls_fail_before_begin_at_a_bound(proxy, monkeypatch, bound, value):
    monkeypatch.setattr(_confirmer, bound, value)
    proxy.faults["COMPLETE"] = lose_command
    once = Executor(proxy.url, prefix="t:", confirm_for=0.001)
    for key, error in [("a", UnconfirmedError), ("b", UnconfirmedError), ("c", StoreError)]:
        with pytest.raises(error):
            once.run_once(key, lambda: "x" * 10_000)
    assert proxy.actions.count("BEGIN") == once.unconfirmed == 2
    proxy.faults.clear()
    assert once.idle(PATIENCE)
    assert once.run_once("c", lambda: 1) == 1


@pytest.mark.parametrize(
    ("step", "abort_on_error", "state"),
    [
        ("BEGIN", False, "missing"),
        ("work", False, "pending"),
        ("work", True, "missing"),
        ("COMPLETE", True, "completed"),
    ],
)
def test_cancellation(proxy, server, step, abort_on_error, state):
    once = AsyncExecutor(proxy.url, prefix="t:", abort_on_error=abort_on_error)
    reached, cancelled = threading.Event(), threading.Event()
    proxy.once(step, lambda forward: reached.set() or (cancelled.wait(PATIENCE) and forward()))

    async def work():
        if step == "work":
            reached.set()
            await asyncio.Event().wait()

    async def main():
        call = asyncio.create_task(once.run_once("k", work))
        assert await asyncio.to_thread(reached.wait, PATIENCE)
        call.cancel()
        await call

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(main())
    cancelled.set()
    assert asyncio.run(once.idle(PATIENCE))
    assert server.state("t:k") == state


@pytest.mark.parametrize(("step", "state"), [("BEGIN", "missing"), ("COMPLETE", "completed")])
def test_ctrl_c_while_waiting_for_a_reply(proxy, server, step, state):
    once, interrupted = Executor(proxy.url, prefix="t:", retry_for=0), threading.Event()

    def interrupt(forward):
        if step == "BEGIN":
            forward()
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
        interrupted.wait(PATIENCE)

    signal.signal(signal.SIGINT, signal.default_int_handler)  # A background job ignores SIGINT.
    proxy.once(step, interrupt)
    with pytest.raises(KeyboardInterrupt):
        once.run_once("k", lambda: 1)
    interrupted.set()
    assert once.idle(PATIENCE)
    assert server.state("t:k") == state


@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGKILL, signal.SIGSTOP], ids=lambda how: how.name)
def test_forty_clients_survive_restarts(server, how):
    """Each client retries a key until it has the value. A stuck key therefore fails its client."""
    timeout, freeze, restarts = (6, 7, 10) if LONG else (0.5, 0.7, 1)
    runs, stop = [], threading.Event()

    def client(number):
        once = (Executor, Awaited)[number % 2](Store(server.url, timeout=timeout), prefix="t:")
        for index in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            key = f"{number}:{index}"

            def work(key=key):
                runs.append(key)
                time.sleep(number / 1000)
                return key

            assert until(lambda key=key, work=work: once.run_once(key, work), IdemError) == key

    with ThreadPoolExecutor(40) as pool:
        clients = pool.map(client, range(40))
        try:
            for _ in range(restarts):
                target = len(runs) + 120
                until(lambda target=target: len(runs) >= target)
                if how == signal.SIGSTOP:
                    server.process.send_signal(how)
                    time.sleep(freeze)
                    server.process.send_signal(signal.SIGCONT)
                else:
                    server.stop(how)
                    server.start()
        finally:
            stop.set()
        list(clients)
    assert len(runs) == len(set(runs)) == server.redis.dbsize()
    assert server.redis.info()["idem_pending_records"] == 0

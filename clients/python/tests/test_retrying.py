"""`retry_for` and `wait`."""

import pytest
from support import PATIENCE, VECTORS, never

from idemd import Executor, MemoryStore, Pending, PendingError, StoreError, _attempts, _runtime
from idemd._base_executor import CallOptions


@pytest.fixture
def pauses(monkeypatch):
    """Gives the rules a clock that only their pauses and the test advance, and lists the pauses in milliseconds."""
    pauses, start = [], int(_attempts.monotonic()) + PATIENCE

    async def sleep(_, seconds):
        pauses.append(seconds * 1000)

    monkeypatch.setattr(_attempts, "monotonic", lambda: start + round(sum(pauses)) / 1000)
    for runtime in (_runtime.Blocking, _runtime.Asyncio):
        monkeypatch.setattr(runtime, "sleep", sleep)
    return pauses


def refuse(error):
    return lambda _: b"-%s\r\n" % error.encode()


def test_defaults(proxy):
    for store in (proxy.url, [proxy.url]):
        once = Executor(store, prefix="t:")
        assert once._attempts._retry_for * 1000 == VECTORS["defaults"]["retry_for_ms"]
        assert once._wait_seconds(CallOptions(), 0) * 1000 == VECTORS["defaults"]["wait_ms"]


def test_noauth_ends_the_call_although_redis_py_calls_it_a_connection_error(executor, proxy):
    proxy.once("BEGIN", refuse("NOAUTH Authentication required."))
    once = executor(proxy.url, retry_for=PATIENCE)
    with pytest.raises(StoreError):
        once.run_once("k", never)
    assert (once.idle(0), proxy.actions) == (True, ["BEGIN"])


def test_the_last_begin_goes_out_at_the_end_of_retry_for(executor, proxy, pauses):
    proxy.faults["BEGIN"] = refuse("READONLY replica")
    with pytest.raises(StoreError, match="replica; use the primary's address"):
        executor(proxy.url, retry_for=1).run_once("k", never)
    assert pauses == pytest.approx([*VECTORS["retry"]["pauses_ms"], 250, 190])
    assert proxy.actions == ["BEGIN"] * (len(pauses) + 1)


def test_an_outage_logs_one_line_with_the_address_and_the_cause(executor, proxy, pauses, caplog):
    once = executor(proxy.url, retry_for=1)
    for outages in (1, 2):
        proxy.faults["BEGIN"] = refuse("NOREPLICAS too few replicas")
        for key in "ab":
            with pytest.raises(StoreError):
                once.run_once(key, never)
        proxy.faults.clear()
        once.run_once("c", int)
        assert len(caplog.messages) == outages
    assert proxy.url.removeprefix("redis://") in caplog.text and "NOREPLICAS" in caplog.text


def test_the_last_begin_goes_out_at_the_end_of_wait(executor, proxy, server, pauses):
    outcomes = []
    server.redis.execute_command("IDEM", "t:k", "BEGIN", "-", "twin", 600_000)
    assert executor(proxy.url, wait=1, on_outcome=outcomes.append).execute_once("k", never) == Pending()
    assert pauses == pytest.approx([*VECTORS["wait"]["pauses_ms"], 250, 190])
    assert (len(set(proxy.owners("BEGIN"))), outcomes) == (len(pauses) + 1, ["pending"])


@pytest.mark.parametrize(
    ("of_executor", "of_task", "seconds"),
    [
        ({}, {}, 65),
        ({"hold": 10}, {}, 15),
        ({"hold": 10}, {"hold": 2}, 7),
        ({"wait": 0}, {}, 0),
        ({"wait": 3}, {}, 3),
        ({"wait": 3}, {"wait": 0}, 0),
    ],
)
def test_a_task_waits_for_longer_than_its_hold_by_default(pauses, of_executor, of_task, seconds):
    once = Executor(MemoryStore(), prefix="t:", **of_executor)
    task = once.task("{order}", **of_task)(lambda order: 1 / 0)
    for error in (ZeroDivisionError, PendingError):
        with pytest.raises(error):
            task(1)
    assert sum(pauses) == pytest.approx(1000 * seconds)


def test_a_token_is_not_replaced_after_retry_for(executor, proxy, server, pauses):
    proxy.once("BEGIN", lambda _: proxy.once("BEGIN", lambda forward: pauses.append(61_000) or forward()))
    with pytest.raises(StoreError, match="hold"):
        executor(proxy.url, retry_for=30).run_once("k", never)
    assert (len(proxy.owners("BEGIN")), server.state("t:k")) == (2, "missing")

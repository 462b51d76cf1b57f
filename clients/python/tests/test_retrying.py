"""`retry_for` and `wait`."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import PATIENCE, VECTORS, fail, lose_command, lose_reply, never, until

from idemd import Executed, Executor, Pending, StoreError, _attempts, _runtime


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
    for store, name in [(proxy.url, "retry_for_server_ms"), ([proxy.url], "retry_for_cluster_ms")]:
        operations = Executor(store, prefix="t:")._attempts
        assert operations._retry_for * 1000 == VECTORS["defaults"][name]
        assert operations._wait * 1000 == VECTORS["defaults"]["wait_ms"]
    Executor(proxy.url, prefix="t:").run_once("k", int)
    assert b"RETRYABLE" not in proxy.commands[0]


@pytest.mark.parametrize("fault", [lose_command, lose_reply, *VECTORS["retry"]["repeated"]])
def test_begin_is_repeated_with_the_same_token(executor, proxy, fault):
    proxy.once("BEGIN", fault if callable(fault) else refuse(fault))
    once = executor(proxy.url, retry_for=PATIENCE)
    assert once.execute_once("k", lambda: 1) == Executed(1, stored=True)
    assert once.idle(0)
    assert proxy.actions == ["BEGIN", "BEGIN", "COMPLETE"]
    assert proxy.commands[0] == proxy.commands[1]
    assert proxy.commands[0][-1] == b"RETRYABLE"


@pytest.mark.parametrize("error", [*VECTORS["retry"]["final"], "NOAUTH Authentication required."])
def test_other_errors_end_the_call(executor, proxy, error):
    proxy.once("BEGIN", refuse(error))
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


def test_the_last_begin_goes_out_at_the_end_of_wait(executor, proxy, server, pauses):
    outcomes = []
    server.redis.execute_command("IDEM", "t:k", "BEGIN", "-", "twin", 600_000)
    assert executor(proxy.url, wait=1, on_outcome=outcomes.append).execute_once("k", never) == Pending()
    assert pauses == pytest.approx([*VECTORS["wait"]["pauses_ms"], 250, 190])
    assert (len(set(proxy.owners("BEGIN"))), outcomes) == (len(pauses) + 1, ["pending"])


def test_a_refused_begin_does_not_start_the_hold(executor, proxy, pauses):
    proxy.once("BEGIN", lambda _: pauses.append(61_000) or b"-READONLY replica\r\n")
    assert executor(proxy.url, retry_for=600).run_once("k", lambda: 1) == 1
    assert proxy.actions == ["BEGIN", "BEGIN", "COMPLETE"]


@pytest.mark.parametrize("reply", ["acquired", "abandoned"])
def test_a_token_whose_hold_has_ended_is_replaced(executor, proxy, server, pauses, reply):
    def outlast_the_hold(forward):
        if reply == "abandoned":
            server.abandon("t:k", owner=proxy.owners("BEGIN")[0])
        else:
            pauses.append(61_000)

    proxy.once("BEGIN", outlast_the_hold)
    assert executor(proxy.url, retry_for=600, resolve_abandoned=never).run_once("k", lambda: 1) == 1
    old, again, new = proxy.owners("BEGIN")
    assert old == again != new
    assert proxy.actions[:3] == ["BEGIN", "BEGIN", "ABORT"]
    assert set(proxy.owners("ABORT")) == {old}


def test_a_token_is_not_replaced_after_retry_for(executor, proxy, server, pauses):
    proxy.once("BEGIN", lambda _: proxy.once("BEGIN", lambda forward: pauses.append(61_000) or forward()))
    with pytest.raises(StoreError, match="hold"):
        executor(proxy.url, retry_for=30).run_once("k", never)
    assert (len(proxy.owners("BEGIN")), server.state("t:k")) == (2, "missing")


@pytest.mark.parametrize("ending", ["refused", "pending", "abort_on_error"])
def test_a_begin_that_arrives_after_a_successful_abort_is_removed(executor, proxy, server, monkeypatch, ending):
    monkeypatch.setattr(_attempts, "RECHECKS", (0.01, 0.02, 0.07))
    replies = []

    def delay(begin):
        def overtake(abort):
            replies.extend([abort(), begin()])
            return replies[0]

        begin()
        proxy.once("ABORT", overtake)
        if ending != "abort_on_error":
            proxy.once("BEGIN", refuse("OOM full") if ending == "refused" else lambda _: b"*1\r\n$7\r\npending\r\n")

    proxy.once("BEGIN", delay)
    once = executor(proxy.url, retry_for=PATIENCE, abort_on_error=True)
    with pytest.raises(Exception, match=r"full|retry later|failed work"):
        once.run_once("k", lambda: fail(KeyError("failed work")))
    assert once.idle(PATIENCE)
    assert replies[1] == b"*1\r\n$8\r\nacquired\r\n"
    assert (server.state("t:k"), proxy.actions) == ("missing", ["BEGIN"] * 2 + ["ABORT"] * 4)


def test_failed_work_stays_pending_after_a_repeated_begin(executor, proxy, server):
    proxy.once("BEGIN", lose_reply)
    once = executor(proxy.url, retry_for=PATIENCE)
    with pytest.raises(KeyError):
        once.run_once("k", lambda: fail(KeyError))
    assert (once.idle(0), server.state("t:k")) == (True, "pending")


def test_fifty_duplicates_get_the_first_result(executor, server):
    once, runs, before = executor(server.url, wait=PATIENCE), [], server.redis.info()["idem_pending"]

    def work():
        runs.append(threading.get_ident())
        until(lambda: server.redis.info()["idem_pending"] >= before + 49)
        return runs[-1]

    with ThreadPoolExecutor(50) as pool:
        assert list(pool.map(lambda _: once.run_once("k", work), range(50))) == runs * 50

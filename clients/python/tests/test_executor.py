"""Outcomes, values and arguments. The `executor` fixture runs a test with both executors."""

import asyncio
import datetime
import functools
import pickle
import time
import uuid
from datetime import timedelta
from decimal import Decimal

import celery
import pytest
from support import fail, never, until

import idemd
from idemd import AsyncExecutor, Completed, Conflict, Executed, Executor, Pending, Replayed, RunAgain


def test_errors_survive_pickle(executor, server):
    once = executor(server.url)
    with pytest.raises(ZeroDivisionError):
        once.run_once("failed", lambda: 1 / 0)
    server.abandon("t:dead")
    server.redis.set("t:plain", "text")
    for key, fingerprint, expected in [
        ("failed", None, idemd.PendingError),
        ("failed", "other", idemd.ConflictError),
        ("dead", None, idemd.AbandonedError),
        ("plain", None, idemd.StoreError),
    ]:
        with pytest.raises(expected) as raised:
            once.run_once(key, never, fingerprint)
        copy = pickle.loads(pickle.dumps(raised.value))
        assert (vars(copy), str(copy), copy.key) == (vars(raised.value), str(raised.value), key)
        assert str(copy).startswith(f'key "t:{key}": ')
    assert once.idle(0)


def test_a_superseded_task_pickles_with_its_key_and_value():
    store, outcomes = idemd.MemoryStore(), []
    once = Executor(store, prefix="t:", on_outcome=outcomes.append)

    @once.task("{order}")
    def pay(order):
        store.advance(60)
        once.run_once(order, lambda: "second receipt", resolve_abandoned=lambda _: RunAgain())
        return "first receipt"

    with pytest.raises(idemd.SupersededError, match='"t:17"') as raised:
        pay("17")
    copy = pickle.loads(pickle.dumps(raised.value))
    assert (copy.key, copy.value, outcomes) == ("17", "first receipt", ["run_again", "executed", "superseded"])


def test_only_the_errors_of_the_call_itself_get_its_key(executor):
    store = idemd.MemoryStore()
    once, own = executor(store), idemd.StoreError("from the application")
    for options in ({}, {"resolve_abandoned": lambda _: fail(own)}):
        with pytest.raises(idemd.StoreError) as raised:
            once.run_once("k", lambda: fail(own), **options)
        assert (raised.value, own.key, str(own)) == (own, None, "from the application")
        store.advance(60)


@pytest.mark.parametrize("method", ["run_once", "execute_once", "run_operation", "execute_operation"])
@pytest.mark.parametrize("keyword", ["resolver", "wait", "is_task"])
def test_an_unknown_keyword_is_refused(executor, method, keyword):
    with pytest.raises(TypeError, match=f"unexpected keyword argument '{keyword}'"):
        getattr(executor(idemd.MemoryStore()), method)("k", never, **{keyword: None})


def test_the_first_value_equals_the_replay(executor, server):
    once = executor(server.url + "?decode_responses=True")
    unchanged = [(value, value) for value in [None, 0, False, "", [], "None", "\0\r\né\ud800", 2**70]]
    for value, expected in [*unchanged, ((1, 2), [1, 2]), ({1: 2}, {"1": 2})]:
        for work in (lambda value=value: value, never):
            assert repr(once.run_once(ascii(value), work)) == repr(expected)


def test_an_unstorable_value_is_in_the_error_and_is_never_aborted(executor, server):
    once = executor(server.url, abort_on_error=True)
    for key, value in {"nan": float("nan"), "decimal": Decimal(1)}.items():
        with pytest.raises(idemd.UnstorableError) as raised:
            once.run_once(key, lambda value=value: value)
        assert raised.value.value is value
        assert not raised.value.retryable
        assert once.execute_once(key, never) == Pending()


def test_another_codec(executor, server):
    assert executor(server.url, codec=pickle).run_once("k", lambda: Decimal("0.1")) == Decimal("0.1")
    with pytest.raises(idemd.UndecodableError, match="codec"):
        executor(server.url).run_once("k", never)


def test_on_outcome_counts_and_its_failure_hides_no_value(executor, server):
    outcomes = []
    once = executor(server.url, on_outcome=lambda outcome: outcomes.append(outcome) or never())
    assert once.execute_once("k", lambda: 7) == Executed(7, stored=True)
    assert once.execute_once("k", never) == Replayed(7)
    assert once.execute_once("k", never, "other") == Conflict()
    assert outcomes == ["executed", "replayed", "conflict"]


def test_abort_on_error_covers_ctrl_c(executor, server):
    outcomes = []
    once = executor(server.url, abort_on_error=True, on_outcome=outcomes.append)
    with pytest.raises(KeyboardInterrupt):
        once.run_once("k", lambda: fail(KeyboardInterrupt))
    assert once.run_once("k", lambda: 1) == 1
    assert outcomes == ["aborted", "executed"]


@pytest.mark.parametrize(
    ("options", "difference_ms"),
    [({"retention": 50}, 0), ({"hold": 30.001, "retention": timedelta(minutes=1)}, 29_999)],
)
def test_durations_are_seconds_or_a_timedelta(executor, server, options, difference_ms):
    def difference(key):
        record = server.inspect(key)
        return record["deadline_ms"] - record["hold_until_ms"]

    expiring = functools.partial(executor, server.url, keep_unresolved=False)
    assert expiring(**options).run_once("a", lambda: difference("t:a")) == difference_ms
    assert expiring().run_once("b", lambda: difference("t:b"), **options) == difference_ms


@pytest.mark.parametrize("method", ["run_once", "execute_once", "run_operation", "execute_operation"])
def test_created_at_is_an_aware_datetime_or_unix_seconds(executor, proxy, method):
    seconds = time.time() - 3600
    for created_at in (seconds, datetime.datetime.fromtimestamp(seconds, datetime.timezone.max)):
        getattr(executor(proxy.url), method)(str(created_at), lambda *_: 1, created_at=created_at)
        begin = proxy.commands[-2]
        assert 3_600_000 <= int(begin[begin.index(b"AGE") + 1]) <= 1000 * (time.time() - seconds)


def test_other_types_and_units_of_created_at_send_nothing(executor, proxy):
    naive = datetime.datetime.now()
    for created_at in (
        naive,
        naive.date(),
        naive.isoformat(),
        time.time() * 1000,
        time.time() / 1000,
        10**400,
        float("nan"),
        True,
    ):
        with pytest.raises(idemd.InvalidError, match=r"created_at .* from 2001 to 60 seconds in the future"):
            executor(proxy.url).run_once("k", never, created_at=created_at)
    assert proxy.actions == []


def test_a_task_takes_created_at_from_its_arguments():
    once = Executor(idemd.MemoryStore(), prefix="t:")
    charge = once.task("{order}", fingerprint=None, created_at=lambda _, created: created)(lambda order, created: order)
    assert charge("new", time.time()) == "new"
    with pytest.raises(idemd.AbandonedError) as raised:
        charge("old", created=1e9)
    assert pickle.loads(pickle.dumps(raised.value)).forgotten
    with pytest.raises(idemd.InvalidError, match="created_at function returned None"):
        charge("undated", None)
    with pytest.raises(ValueError, match="keep_unresolved"):
        Executor(idemd.MemoryStore(), prefix="t:", keep_unresolved=False).task("{order}", created_at=never)


def test_invalid_arguments_send_nothing(executor, proxy):
    durations = [{"retention": value} for value in (-1, 0.0015, float("nan"), float("inf"))]
    durations += [{"hold": 0}, {"hold": 2, "retention": 1}]
    for options in [*durations, {"renew_for": 0.0015}, {"retry_for": -1}, {"wait": float("inf")}]:
        with pytest.raises(ValueError, match=next(iter(options))):
            executor(proxy.url, **options)
    for options in [*durations, {"key": None}, {"fingerprint": 7}, {"renew_for": -1}]:
        with pytest.raises(idemd.InvalidError, match=next(iter(options))):
            executor(proxy.url).run_once(**{"key": "k", "work": never, **options})
    assert proxy.actions == []


def test_the_prefix_and_the_key_have_at_most_4096_bytes(server):
    once = Executor(server.url, prefix="long:")
    assert once.run_once("k" * 4091, lambda: 7) == 7
    with pytest.raises(idemd.InvalidError, match="4097 bytes"):
        once.run_once("k" * 4092, never)


def test_the_blocking_executor_rejects_async_work(server):
    once = Executor(server.url, prefix="t:")
    for call in [
        lambda: once.run_once("k", asyncio.sleep),
        lambda: once.task("{delay}")(asyncio.sleep),
        lambda: once.run_once("wrapped", lambda: asyncio.sleep(0), no_effect_for=[ValueError]),
    ]:
        with pytest.raises(idemd.InvalidError, match="AsyncExecutor"):
            call()
    assert (server.state("t:k"), server.state("t:wrapped")) == ("missing", "pending")


def test_a_task_key_must_name_parameters(server):
    once = Executor(server.url, prefix="t:")
    assert once.task("{order[id]}", fingerprint=None)(lambda order: 1)({"id": 7}) == 1
    with pytest.raises(ValueError, match="oid"):
        once.task("{oid}")(lambda order_id: 1)
    for order in (None, "", object(), {1, 2}):
        with pytest.raises(idemd.InvalidError, match="order in the key"):
            once.task("c:{order!s}")(lambda order: never())(order)


def test_a_resolver_must_return_a_decision(executor, server):
    server.abandon("t:k")
    with pytest.raises(idemd.InvalidError, match="resolve_abandoned"):
        executor(server.url).run_once("k", never, resolve_abandoned=lambda _: "receipt")


def test_a_resolvers_value_that_the_server_refuses_is_unstorable(executor, server, proxy):
    server.abandon("t:k")
    proxy.faults["COMPLETE"] = lambda _: b"-ERR the result is too large\r\n"
    with pytest.raises(idemd.UnstorableError, match="resolver's value") as raised:
        executor(proxy.url).run_once("k", never, resolve_abandoned=lambda _: Completed("receipt"))
    assert (raised.value.key, raised.value.value) == ("k", "receipt")


def test_a_wrong_resolver_is_refused_before_begin():
    class Bank:
        def ask(self, key, abandoned):
            never()

    async def awaited(abandoned):
        never()

    store = idemd.MemoryStore()
    for resolver in (lambda key, abandoned: None, lambda: None, lambda abandoned, *, key: None, Bank().ask, awaited, 7):
        with pytest.raises(idemd.InvalidError, match="resolve_abandoned"):
            Executor(store, prefix="t:").run_once("k", never, resolve_abandoned=resolver)
    assert store.inspect(b"t:k") is None


def test_the_resolver_of_a_task_gets_the_arguments_of_the_task():
    store = idemd.MemoryStore()
    once = Executor(store, prefix="t:")

    def ask_bank(abandoned, order, cents, *, currency):
        return Completed([abandoned.key, abandoned.created_at.tzname(), order, cents, currency])

    def charge(operation, order, cents=5, *, currency="EUR"):
        raise TimeoutError

    task = once.task("c{order}", fingerprint=None, resolve_abandoned=ask_bank, operation=True)(charge)
    with pytest.raises(TimeoutError):
        task(17)
    store.advance(60)
    assert task(order=17) == ["c17", "UTC", 17, 5, "EUR"]
    for resolver in (lambda abandoned: None, lambda order, cents, *, currency: None, lambda abandoned, a, b: None):
        with pytest.raises(idemd.InvalidError, match=r"expected \(abandoned, order, cents, currency\)"):
            once.task("c{order}", resolve_abandoned=resolver, operation=True)(charge)
    once.task("v{orders[0]}", fingerprint=None, resolve_abandoned=lambda abandoned, order: None)(lambda *orders: None)


def test_one_of_many_concurrent_calls_runs(server):
    async def main():
        once = AsyncExecutor(server.url, prefix="t:")
        call = functools.partial(once.execute_once, resolve_abandoned=lambda _: asyncio.sleep(0, RunAgain()))
        return await asyncio.gather(*(call("k", lambda: asyncio.sleep(0)) for _ in range(100)))

    server.abandon("t:k")
    assert sum(isinstance(outcome, Executed) for outcome in asyncio.run(main())) == 1


def test_async_work_is_cancelled_when_the_hold_ends(server):
    once = AsyncExecutor(server.url, prefix="t:", hold=0.2, renew_for=0, abort_on_error=True)

    def cancelled():
        # On a slow machine, the hold can end before the work starts.
        with pytest.raises((idemd.HoldLostError, idemd.StoreError)) as raised:
            asyncio.run(once.run_once("k", asyncio.Event().wait))
        return raised.type is idemd.HoldLostError

    until(cancelled)
    assert server.state("t:k") == "pending"


def test_task_keys_do_not_depend_on_the_calling_style(server):
    once = Executor(server.url, prefix="t:")

    @once.task("charge:{order}", fingerprint=lambda *arguments: idemd.digest(arguments))
    def charge(order, cents=5):
        return time.monotonic_ns()

    assert charge(1) == charge(cents=5, order=1) != charge(2)
    with pytest.raises(idemd.ConflictError):
        charge(1, 6)
    with pytest.raises(ValueError, match="share the key"):
        once.task("order")


@pytest.mark.parametrize(
    "value",
    [Decimal(1), uuid.UUID(int=1), datetime.date.min, Completed(5), {1}, b"x", float("nan"), {(1,): 1}, object()],
)
def test_digest_refuses_what_is_not_json_and_names_its_path(value):
    with pytest.raises(idemd.InvalidError, match=r"request\['items'\]\[1\]"):
        idemd.digest({"items": [1, value]})


def test_each_error_has_the_name_of_its_kind_and_tells_whether_to_retry():
    errors = [each for name, each in vars(idemd).items() if name.endswith("Error") and name != "IdemError"]
    assert all(each.__name__ == each.kind.title().replace("_", "") + "Error" for each in errors)
    permanent = {each.kind for each in errors if not each.retryable}
    assert len(errors) == 13
    assert permanent == {"invalid", "conflict", "superseded", "unstorable", "undecodable", "key_destroyed"}
    assert [idemd.is_retryable(each("message")) for each in errors] == [each.retryable for each in errors]


@pytest.mark.parametrize("job", [{"id": "\ud83d", "text": ""}, {"id": "1", "text": "\ud83d"}, {"text": ""}, None])
def test_a_malformed_job_is_not_retried(job):
    once = idemd.Executor(idemd.MemoryStore(), prefix="t:")
    with pytest.raises(idemd.InvalidError):
        once.task("{job[id]}", fingerprint=lambda job: idemd.digest([job["text"]]))(lambda job: 1)(job)


def test_a_wrapped_error_that_no_retry_can_mend_is_not_retryable():
    superseded, wrapper, unrelated = idemd.SupersededError("message"), RuntimeError(), TimeoutError()
    wrapper.__cause__ = unrelated.__context__ = superseded
    group = ExceptionGroup("tasks", [TimeoutError(), wrapper])
    assert [idemd.is_retryable(each) for each in (wrapper, group, unrelated)] == [False, False, True]


def test_an_error_of_the_work_is_retryable_whatever_fields_it_has():
    class ProviderError(Exception):
        retryable = False

    assert idemd.is_retryable(ProviderError())


def test_a_task_that_cannot_be_covered_is_rejected(server):
    def charge(order):
        never()

    once = Executor(server.url, prefix="t:")
    queues = celery.Celery(set_as_current=False).task, celery.shared_task
    for queue in queues:
        with pytest.raises(idemd.InvalidError, match="below the queue's decorator"):
            once.task("{order}")(queue(charge))
    with pytest.raises(idemd.InvalidError, match="generator"):
        once.task("{order}")(lambda order: (yield))
    with pytest.raises(idemd.InvalidError, match="returned None"):
        once.task("{order}", fingerprint=lambda order: None)(charge)(1)
    with pytest.raises(ValueError, match="would share keys"):
        once.task("{refund}")(lambda refund: 1)
    with pytest.raises(ValueError, match="share the key"):
        once.task("{{order}}")
    with pytest.raises(idemd.InvalidError, match="abort_on_error"):
        Executor(server.url, prefix="t:", abort_on_error="false")
    assert server.redis.dbsize() == 0

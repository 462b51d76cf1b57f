"""What Python adds to the conformance cases of a sweep: laziness, types, errors and the store for tests."""

import asyncio
from dataclasses import dataclass
from decimal import Decimal

import pytest
from support import fail, lose_command, never, until

import idemd
from idemd import AsyncExecutor, Completed, Executor, MemoryStore, RunAgain, Store, Swept


@dataclass
class Receipt:
    total: Decimal


@pytest.fixture(params=["blocking", "asyncio"])
def sweep(request):
    """Returns a function that lists the reports of a sweep for the name `mail`."""

    async def collect(once, resolver, options):
        async def ask(abandoned):
            await asyncio.sleep(0)
            return resolver(abandoned)

        return [each async for each in once.sweep("mail", ask, **options)]

    def run(store, resolver, executor=None, **options):
        if request.param == "blocking":
            return list(Executor(store, prefix="t:", **executor or {}).sweep("mail", resolver, **options))
        return asyncio.run(collect(AsyncExecutor(store, prefix="t:", **executor or {}), resolver, options))

    return run


def abandon(store, *keys, owner=b"dead", **options):
    """Plants abandoned mails with the note `order 17`."""
    for key in keys:
        begin = (b"t:" + key, b"-", owner, 7 * 86_400_000, 1)
        store.begin(*begin, keep=True, name=b"mail", note=b"order 17", **options)
    if isinstance(store, MemoryStore):
        store.advance(0.001)
    else:
        until(lambda: isinstance(store.begin(*begin), idemd.Abandoned))


def test_a_sweep_sends_nothing_until_it_is_asked_for_a_report(server, proxy):
    abandon(Store(server.url), b"a", b"b")
    reports = Executor(proxy.url, prefix="t:").sweep("mail", lambda _: Completed(1))
    assert proxy.connections == []
    assert next(reports).outcome == "completed"
    assert proxy.actions == ["INSPECT", "COMPLETE"]


def test_wrong_arguments_are_refused_before_the_first_report():
    async def awaited(abandoned):
        never()

    once = Executor(MemoryStore(), prefix="t:")
    for name, resolver in [(None, never), ("mail", None), ("mail", lambda abandoned, mail: None), ("mail", awaited)]:
        with pytest.raises(idemd.InvalidError):
            once.sweep(name, resolver)
    for options in ({"repeat_for": -1}, {"result_type": type(never)}):
        with pytest.raises(idemd.InvalidError):
            once.sweep("mail", never, **options)


def test_a_result_has_the_type_of_its_call(sweep):
    store, receipt = MemoryStore(), Receipt(Decimal("12.50"))
    abandon(store, b"k")
    reports = sweep(store, lambda _: Completed(receipt), result_type=Receipt)
    assert reports == [Swept("k", "order 17", "completed", receipt)]
    assert Executor(store, prefix="t:").run_once("k", never, result_type=Receipt) == receipt


def test_the_failure_of_one_operation_does_not_end_the_sweep(sweep, server, proxy, caplog):
    own = idemd.StoreError("from another executor in the resolver")
    answers = {
        "own": lambda: fail(own),
        "undecided": lambda: "receipt",
        "unstorable": lambda: Completed(object()),
        "refused": lambda: Completed(1),
    }
    abandon(Store(server.url), b"\xff", *map(str.encode, answers))
    proxy.faults["COMPLETE"] = lambda _: b"-ERR the result is too large\r\n"
    reports = sweep(proxy.url, lambda abandoned: answers[abandoned.key]())
    assert {each.key: (each.outcome, each.error.kind) for each in reports} == {
        "\\xff": ("failed", "invalid"),
        "own": ("failed", "store"),
        "undecided": ("failed", "invalid"),
        "unstorable": ("failed", "unstorable"),
        "refused": ("failed", "unstorable"),
    }
    assert (own.key, caplog.text.count("stays abandoned")) == (None, 5)
    assert server.redis.info()["idem_pending_records"] == 5


@pytest.mark.parametrize("action", ["INSPECT", "COMPLETE"])
def test_an_outage_ends_the_sweep(sweep, server, proxy, action):
    abandon(Store(server.url), b"a", b"b")
    proxy.faults[action] = lose_command
    with pytest.raises(idemd.StoreError, match=r'key "t:[ab]"'):
        sweep(proxy.url, lambda _: Completed(1), executor={"retry_for": 0.05, "confirm_for": 0.05})
    assert len({command[1] for command in proxy.commands}) == 1


@pytest.mark.parametrize(
    ("of_executor", "of_sweep", "age_hours", "outcome"),
    [
        ({}, {}, 22, "run_again"),
        ({}, {}, 23, "unknown"),
        ({"repeatable": True, "repeat_for": 3600}, {}, 1, "unknown"),
        ({"repeatable": True, "repeat_for": 3600}, {"repeat_for": float("inf")}, 99, "run_again"),
        ({}, {"repeat_for": 3600}, 1, "unknown"),
    ],
)
def test_repeatable_work_is_asked_about_after_repeat_for(sweep, of_executor, of_sweep, age_hours, outcome):
    store = MemoryStore()
    abandon(store, b"k", owner=b"idemd1:repeatable-%s@host:1" % (b"0" * 32), age_ms=age_hours * 3_600_000)
    assert [each.outcome for each in sweep(store, lambda _: None, of_executor, **of_sweep)] == [outcome]


def test_the_memory_store_lists_the_same_operations_as_the_server(server):
    found = []
    for store in (MemoryStore(), Store(server.url), Store(server.url, db=1, protocol=3, decode_responses=True)):
        store.begin(b"t:running", b"-", b"o", 600_000, 600_000, name=b"mail")
        store.begin(b"t:without a hold", b"-", b"o", 600_000, name=b"mail")
        store.begin(b"t:other", b"-", b"o", 600_000, 1, name=b"mails")
        store.begin(b"u:foreign", b"-", b"o", 600_000, 1, name=b"mail")
        store.begin(b"t:expiring", b"-", b"o", 600_000, 1, name=b"mail")
        abandon(store, b"completed", b"aborted", b"kept")
        store.complete(b"t:completed", b"-", b"dead", b"1")
        store.abort(b"t:aborted", b"-", b"dead")
        reports = Executor(store, prefix="t:").sweep("mail", lambda _: RunAgain())
        found.append(sorted((each.key, each.note, each.outcome) for each in reports))
    assert found == [[("expiring", "", "run_again"), ("kept", "order 17", "run_again")]] * 3


def test_the_memory_store_has_pages():
    store, keys = MemoryStore(), [str(each) for each in range(2100)]
    abandon(store, *map(str.encode, keys))
    reports = Executor(store, prefix="t:").sweep("mail", lambda old: Completed(1) if int(old.key) % 2 else None)
    assert sorted(each.key for each in reports) == sorted(keys)

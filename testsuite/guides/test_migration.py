"""docs/guides/migration.md. `[result] == charges()` says that the caller got the only charge."""

import json
import re
import shutil
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
import redis
from idemd import AbandonedError, ConflictError, PendingError
from support import PATIENCE, ROOT

from guides import DAY, load, run_until_killed, save
from provider import OUTAGE, Unreachable, charges, hooks, new_order, time_out

PAGE = (ROOT / "docs/guides/migration.md").read_text()
KEY = "shop:charge:17"
both_stores = pytest.mark.parametrize("store", ["postgres", "redis"], indirect=True)
both_moments = pytest.mark.parametrize("moment", ["before_charge", "after_charge"])
both_sides_of_the_horizon = pytest.mark.parametrize("age_seconds", [0, DAY])


class Table:
    block = "claims.py"

    def __init__(self, url):
        self.db = psycopg.connect(url, autocommit=True)

    def recreate(self):
        self.db.execute("DROP TABLE IF EXISTS claims")
        self.db.execute(re.search(r"```sql\n(.*?)```", PAGE, re.DOTALL)[1])

    def age_claims(self):
        self.db.execute("UPDATE claims SET claimed_at = claimed_at - 61")


class RedisKeys:
    block = "claims.py for Redis"

    def __init__(self, url):
        self.db = redis.from_url(url)

    def recreate(self):
        self.db.flushall()

    def age_claims(self):
        for key in self.db.scan_iter():
            claim = json.loads(self.db.get(key))
            claim["claimed_at"] -= 61
            self.db.set(key, json.dumps(claim))


@pytest.fixture(autouse=True)
def store(request, directory, server, postgres_url, redis_url, monkeypatch):
    monkeypatch.setenv("DATABASE_URL", postgres_url)
    store = RedisKeys(redis_url) if getattr(request, "param", None) == "redis" else Table(postgres_url)
    store.recreate()
    for block in [store.block, "old.py", "bridge.py", "new.py", "wrong.py", "import_charges.py"]:
        save("migration.md", block, server, redis_url)
    yield store
    store.db.close()


def pay(release, order):
    return load(release).pay(order)


def failure(release, order):
    """Returns the error's name, because each import of `old` has its own classes."""
    with pytest.raises(Exception) as raised:
        pay(release, order)
    return raised.typename


def pay_until_timeout(release, order, moment):
    hooks[moment] = time_out
    assert failure(release, order) == "TimeoutError"


def run_command(program, server):
    [command] = re.findall(rf"```console\n\$ ({program} .*)", PAGE)
    command = command.replace("7379", str(server.port)).replace("/var/lib/idemd", str(server.directory))
    subprocess.run(command.split(), check=True, timeout=PATIENCE)


def race(releases, orders):
    """Gives each order to two workers of each release.

    The old release is faster, and would win every fair race. Each worker therefore leads in turn, and the others start
    when it reaches the provider.
    """
    workers = [load(release) for release in releases * 2]

    with ThreadPoolExecutor(len(workers)) as pool:
        for order in orders:
            workers.append(workers.pop(0))
            is_ahead = threading.Event()
            hooks["before_charge"] = is_ahead.set
            leader = pool.submit(workers[0].pay, order)
            leader.add_done_callback(lambda _, is_ahead=is_ahead: is_ahead.set())
            assert is_ahead.wait(PATIENCE)
            calls = [leader, *(pool.submit(worker.pay, order) for worker in workers[1:])]
            errors = {type(call.exception()).__name__ for call in calls if call.exception()}
            assert errors <= {"InProgress", "PendingError"}
            [charge] = charges(order["id"])
            assert all(call.result() == charge for call in calls if not call.exception())


@both_stores
def test_there_and_back_under_concurrent_duplicates(server, store):
    orders = []

    def roll_out(previous, following):
        orders.extend(new_order(str(number)) for number in range(len(orders), len(orders) + 10))
        race([previous, following], orders)
        worker = load(following)
        for order in orders:
            if server.state(key := f"shop:charge:{order['id']}") == "pending":
                server.end_hold(key)
            assert [worker.pay(order)] == charges(order["id"])

    roll_out("old", "bridge")
    roll_out("bridge", "old")
    roll_out("old", "bridge")
    roll_out("bridge", "new")
    store.recreate()
    roll_out("new", "bridge")
    run_command("walctl", server)
    load("import_charges")
    roll_out("bridge", "old")


@both_stores
@pytest.mark.parametrize(
    ("first", "duplicate", "error"),
    [("bridge", "old", "InProgress"), ("bridge", "new", "PendingError"), ("new", "bridge", "PendingError")],
)
def test_a_duplicate_during_the_charge_is_refused(first, duplicate, error):
    order, errors = new_order(), []
    hooks["before_charge"] = lambda: errors.append(failure(duplicate, order))
    assert [pay(first, order)] == charges()
    assert errors == [error]


@both_stores
@pytest.mark.parametrize(("release", "expected_charges"), [("bridge", 1), ("wrong", 2)])
def test_only_reading_the_table_charges_twice(release, expected_charges):
    order = new_order()
    pay(release, order)
    pay("old", order)
    assert len(charges()) == expected_charges


def test_a_claim_that_rolls_back_charges_twice():
    order, bridge = new_order(), load("bridge")
    hooks["after_charge"] = time_out
    with pytest.raises(TimeoutError), bridge.claims.db.transaction():
        bridge.pay(order)
    pay("old", order)
    assert len(charges()) == 2


@both_sides_of_the_horizon
def test_the_table_keeps_its_decline_and_its_fingerprint(age_seconds):
    order = new_order(card_token="empty", age_seconds=age_seconds)
    changed = order | {"cents": 900}
    decline = pay("old", order)
    OUTAGE.touch()
    assert failure("bridge", changed) == "Mismatch"
    assert [pay("bridge", order)] == [pay("new", order)] == [decline] == charges()
    with pytest.raises(ConflictError):
        pay("new", changed)


def test_a_mismatch_does_not_free_the_key_for_a_new_worker():
    order = new_order(age_seconds=DAY)
    changed = order | {"card_token": "another"}
    pay("old", order)
    assert failure("bridge", changed) == "Mismatch"
    assert failure("new", changed) == "Mismatch"
    assert len(charges()) == 1


@pytest.mark.parametrize("release", ["bridge", "new"])
def test_a_forgotten_order_does_not_pay_for_another_amount(server, release):
    order = new_order(age_seconds=DAY)
    pay("new", order)
    server.redis.delete(KEY)
    assert failure(release, order | {"cents": 900}) == "Mismatch"
    assert len(charges()) == 1


@both_sides_of_the_horizon
def test_a_rollback_from_the_bridge_needs_no_idemd(server, age_seconds):
    order = new_order(age_seconds=age_seconds)
    receipt = pay("bridge", order)
    server.stop()
    assert [pay("old", order)] == [receipt] == charges()


@both_stores
def test_an_outage_frees_both_claims():
    order = new_order()
    OUTAGE.touch()
    for release in ["bridge", "new"]:
        with pytest.raises(Unreachable):
            pay(release, order)
    OUTAGE.unlink()
    assert [pay("bridge", order)] == charges()


def test_the_bridge_waits_for_a_live_old_worker(server):
    order = new_order()

    def deliver_duplicates():
        assert failure("bridge", order) == "InProgress"
        server.end_hold(KEY)
        with pytest.raises(AbandonedError):
            pay("bridge", order)

    hooks["before_charge"] = deliver_duplicates
    assert [pay("old", order)] == [pay("bridge", order)] == charges()


@both_moments
@pytest.mark.parametrize(("release", "first_error"), [("old", "InProgress"), ("bridge", "PendingError")])
def test_the_resolver_repairs_the_claim_of_a_killed_worker(server, store, release, first_error, moment):
    order = new_order()
    run_until_killed(moment, "-c", f"import {release}; {release}.pay({order})")
    assert failure("bridge", order) == first_error
    server.end_hold(KEY)
    store.age_claims()

    OUTAGE.touch()
    assert failure("bridge", order) == "Unreachable"
    assert failure("old", order) == "InProgress"
    OUTAGE.unlink()
    assert [pay("bridge", order)] == [pay("old", order)] == charges()


@both_moments
@pytest.mark.parametrize(("first", "second"), [("new", "bridge"), ("bridge", "new")])
def test_the_bridge_and_the_new_release_resolve_each_other(server, first, second, moment):
    order = new_order()
    pay_until_timeout(first, order, moment)
    server.end_hold(KEY)
    assert [pay(second, order)] == [pay(first, order)] == charges()


@both_stores
def test_a_slow_resolver_does_not_release_a_later_claim(server, store):
    order = new_order()
    pay_until_timeout("bridge", order, "before_charge")
    server.end_hold(KEY)
    store.age_claims()
    hooks["after_search"] = lambda: pay_until_timeout("bridge", order, "after_charge")
    assert failure("bridge", order) == "PendingError"
    assert failure("old", order) == "InProgress"
    assert len(charges()) == 1


def test_the_moved_horizon_protects_orders_that_only_the_table_knows(server):
    unprotected, order = new_order("16", age_seconds=60), new_order(age_seconds=60)
    pay("old", unprotected)
    pay("old", order)
    pay("new", unprotected)
    assert len(charges("16")) == 2

    run_command("idemctl", server)
    with pytest.raises(PendingError):
        pay("new", order)
    server.end_hold(KEY)
    assert [pay("new", order)] == charges()


@pytest.mark.parametrize("release", ["bridge", "new"])
def test_the_resolvers_recover_what_a_restore_has_lost(server, release):
    order = new_order(age_seconds=60)
    server.stop()
    shutil.copytree(server.directory, "backup")
    server.start()
    receipt = pay(release, order)

    server.stop()
    shutil.rmtree(server.directory)
    subprocess.run(["walctl", "restore", "backup", "--into", server.directory], check=True)
    shutil.rmtree("backup")
    server.start()
    assert failure(release, order) == "PendingError"
    server.end_hold(KEY)
    assert [pay(release, order)] == [receipt] == charges()


@both_stores
def test_the_import_covers_unfinished_and_later_operations(server, store):
    keys = ['Zoë\\x41"\n', "charged", "not charged", "released", "during", "later"]
    orders = [new_order(key) for key in keys]
    escaped, charged, not_charged, released, during, later = orders
    pay("new", escaped)
    pay_until_timeout("new", charged, "after_charge")
    pay_until_timeout("new", not_charged, "before_charge")
    pay_until_timeout("new", released, "before_charge")
    server.end_hold("shop:charge:released")
    owner = server.inspect("shop:charge:released")["owner"]
    subprocess.run(["idemctl", "resolve", f"127.0.0.1:{server.port}", "shop:charge:released", "--owner", owner, "--abort"], check=True)
    server.abandon("shop:refund:17")

    hooks["after_charge"] = lambda: run_command("walctl", server)
    pay("bridge", during)
    pay("bridge", later)
    load("import_charges")

    bridge = load("bridge")
    assert bridge.claims.find("shop:refund:17") is None
    store.age_claims()
    for order in [charged, not_charged]:
        assert failure("old", order) == "InProgress"
        bridge.resolve_claim(bridge.claims.find(order["id"]))
    for order in orders:
        assert [pay("old", order)] == charges(order["id"])

"""The examples of docs/guides/long-operations.md. On a server, they have a hold of nine seconds."""

import os
import re
import sqlite3
import subprocess
import time
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest
from support import ROOT, example, fail, never, until

import idemd

PAGE = "docs/guides/long-operations.md"
DAY = 86_400
AUTHORIZED = {"declined": False}


def block(name, url):
    """The tests provide the shop, and load all blocks into one module."""
    return re.sub(r"from (shop|ledger) import .*", "", example(name, url, page=PAGE))


def load(server, *names, **module):
    for name in names:
        exec(block(name, server.url).replace("prefix=", "hold=9, prefix="), module)
    return SimpleNamespace(**module)


def load_in_memory(*names, **module):
    module["store"] = idemd.MemoryStore()
    for name in names:
        exec(re.sub(r'Store\("URL"\)|"URL"', "store", block(name, "URL")), module)
    return SimpleNamespace(**module)


def new_order(age=0):
    return SimpleNamespace(id="1001", card_token="visa", cents=500, created_at=time.time() - age)


@pytest.fixture
def db():
    with closing(sqlite3.connect(":memory:")) as db:
        db.executescript(
            "CREATE TABLE entries (id INTEGER PRIMARY KEY, payment UNIQUE, cents);"
            "CREATE TABLE statements (id, fence); INSERT INTO statements VALUES ('may', 0);"
            "CREATE TABLE lines (statement, cents)"
        )
        yield db


@pytest.fixture
def providers(db):
    effects = []
    bank = SimpleNamespace(authorize=lambda _, **options: effects.append("bank") or AUTHORIZED, Declined=KeyError)
    mail = SimpleNamespace(send=lambda _: effects.append("mail"))
    return {"db": db, "bank": bank, "mail": mail, "effects": effects}


@pytest.fixture
def shop(providers):
    return load_in_memory("ledger.py", "pay.py", **providers)


def effects_of(shop):
    """Returns the calls of the bank and the mail server, and the number of ledger entries."""
    return shop.effects, shop.db.execute("SELECT count(*) FROM entries").fetchone()[0]


def before_next_call(executor, action):
    """Runs `action` once, between the previous effect and this executor's BEGIN."""

    def run_once(*args, **options):
        del executor.run_once
        action()
        return executor.run_once(*args, **options)

    executor.run_once = run_once


def test_a_long_job_is_renewed_and_a_second_run_writes_the_same_copies(server):
    copies = []

    def put(path, pdf):
        copies.append((path, pdf))
        if len(copies) == 2:
            before = server.redis.info()["idem_extended"]
            until(lambda: server.redis.info()["idem_extended"] > before)
            raise TimeoutError

    page = load(server, "archive.py", bucket=SimpleNamespace(put=put))
    invoices = [SimpleNamespace(id=n, pdf=bytes(n)) for n in range(3)]
    job = SimpleNamespace(id="2026", created_at=time.time(), invoices=invoices)
    with pytest.raises(TimeoutError):
        page.archive(job)
    server.end_hold("payments:archive:2026")
    assert page.archive(job) == 3
    assert (copies[:2], len(set(copies))) == (copies[2:4], 3)


@pytest.mark.parametrize("days", [2, 8])
@pytest.mark.parametrize("ending", ["an operator aborts", "it was not paid", "it was paid"])
def test_a_batch_that_fails_midway_makes_each_payout_once(ending, days):
    """The bank recognizes no duplicate, as after the expiry of its keys. After eight days, the results have expired."""
    paid, failures = [], [TimeoutError]

    def transfer(payout, reference, timeout):
        if reference == 4 and failures:
            if ending == "it was paid":
                paid.append(reference)
            raise failures.pop()
        paid.append(reference)
        return "paid"

    def pay_batch(age):
        batch = [SimpleNamespace(id=n, payee_id=n, cents=500, created_at=time.time() - age) for n in range(1, 6)]
        return [page.pay_out(payout) for payout in batch]

    bank = SimpleNamespace(transfer=transfer, find_transfer=lambda reference: reference in paid and "paid")
    page = load_in_memory("payouts.py", bank=bank)
    with pytest.raises(TimeoutError):
        pay_batch(0)
    page.store.advance(days * DAY)
    if ending == "an operator aborts":
        key = b"payments:payout:4"
        assert page.store.abort(key, idemd.digest([4, 500]).encode(), page.store.inspect(key).owner)
    assert pay_batch(days * DAY) == ["paid"] * 5
    assert paid == [1, 2, 3, 4, 5]


@pytest.mark.parametrize("next_effect", ["entries", "receipts"])
def test_a_delivery_continues_at_once_after_a_death_between_effects(shop, next_effect):
    before_next_call(getattr(shop, next_effect), lambda: fail(SystemExit))
    with pytest.raises(SystemExit):
        shop.pay(new_order())
    assert shop.pay(new_order()) == shop.pay(new_order()) == AUTHORIZED
    assert effects_of(shop) == (["bank", "mail"], 1)


def test_a_delivery_stops_at_an_effect_that_another_has_begun(shop):
    def second_delivery():
        with pytest.raises(sqlite3.OperationalError):
            shop.pay(new_order())

    # The second delivery fails inside the ledger's call, and so still has its hold.
    shop.db.execute("PRAGMA query_only = ON")
    before_next_call(shop.entries, second_delivery)
    with pytest.raises(idemd.PendingError):
        shop.pay(new_order())
    assert effects_of(shop) == (["bank"], 0)


def test_a_decline_is_stored_and_ends_the_payment(shop):
    shop.bank.authorize = lambda _, **options: fail(shop.bank.Declined)
    assert shop.pay(new_order()) == shop.pay(new_order()) == {"declined": True}
    assert effects_of(shop) == ([], 0)


def test_an_abandoned_authorization_is_repeated_with_the_same_key(shop):
    keys = []
    shop.bank.authorize = lambda _, key, **limits: keys.append(key) or (AUTHORIZED if keys[1:] else fail(TimeoutError))
    for error in (TimeoutError, idemd.PendingError):
        with pytest.raises(error):
            shop.pay(new_order())
    shop.store.advance(60)
    assert shop.pay(new_order()) == AUTHORIZED
    assert (keys[1:], effects_of(shop)) == (keys[:1], (["mail"], 1))


@pytest.mark.parametrize("has_posted", [False, True])
def test_the_resolver_leaves_one_entry(shop, has_posted):
    shop.db.execute("PRAGMA query_only = ON")
    with pytest.raises(sqlite3.OperationalError):
        shop.pay(new_order())
    shop.db.execute("PRAGMA query_only = OFF")
    if has_posted:
        shop.post(new_order())
    shop.store.advance(60)
    assert shop.pay(new_order()) == AUTHORIZED
    assert effects_of(shop) == (["bank", "mail"], 1)


def test_an_operator_resolves_the_receipt_and_a_retry_finishes(server, providers, tmp_path):
    shop, order = load(server, "ledger.py", "pay.py", **providers), new_order()
    shop.mail.send = lambda _: fail(TimeoutError)
    with pytest.raises(TimeoutError):
        shop.pay(order)
    server.end_hold("payments:receipt:1001")
    with pytest.raises(idemd.AbandonedError):
        shop.pay(order)
    commands = re.findall(r"^\$ ((?:idemctl|echo) .*)", (ROOT / PAGE).read_text(), re.MULTILINE)
    script = "\n".join(commands).replace(":1002", ":1001").replace("7379", str(server.port))
    path = {"PATH": str(Path(os.environ["IDEMD"]).parent)}
    inspect = ["idemctl", "inspect", f"127.0.0.1:{server.port}", "payments:receipt:1001"]
    owner = re.search(r"--owner \S+", subprocess.check_output(inspect, env=path, text=True))[0]
    script = re.sub(r"--owner \S+", owner, script)
    assert b"payments:receipt:1001" in subprocess.check_output(["/bin/sh", "-ec", script], env=path, cwd=tmp_path)
    assert shop.pay(order) == AUTHORIZED
    assert effects_of(shop) == (["bank"], 1)


def test_a_retry_after_the_retention_runs_no_effect_unasked(shop):
    shop.pay(new_order())
    shop.store.advance(8 * DAY)
    order = new_order(age=8 * DAY)
    fingerprint = idemd.digest([order.card_token, order.cents]).encode()
    for key, result in [(b"payments:authorize:1001", b'{"declined":false}'), (b"payments:receipt:1001", b"null")]:
        with pytest.raises(idemd.AbandonedError) as raised:
            shop.pay(order)
        assert raised.value.forgotten
        assert shop.store.complete(key, fingerprint, raised.value.abandoned.owner, result)
    assert shop.pay(order) == AUTHORIZED
    assert effects_of(shop) == (["bank", "mail"], 1)


@pytest.fixture
def banks():
    bank_a, bank_b = SimpleNamespace(charge=never), SimpleNamespace(charge=never)
    return load_in_memory("ledger.py", "pay.py", "fallback.py", bank_a=bank_a, bank_b=bank_b)


def test_every_delivery_follows_a_returned_failure(banks):
    banks.bank_a.charge = lambda _: fail(ConnectionRefusedError)
    before_next_call(banks.charges_b, lambda: fail(SystemExit))
    with pytest.raises(SystemExit):
        banks.charge(new_order())
    banks.bank_a.charge, banks.bank_b.charge = never, lambda _: "receipt"
    assert banks.charge(new_order()) == "receipt"


def test_a_timeout_leads_to_no_fallback(banks):
    banks.bank_a.charge = lambda _: fail(TimeoutError)
    for error in (TimeoutError, idemd.AbandonedError):
        with pytest.raises(error):
            banks.charge(new_order())
        banks.store.advance(60)


@pytest.mark.parametrize("writes_before_pause", range(3))
def test_the_database_refuses_a_worker_that_a_successor_has_overtaken(db, writes_before_pause):
    statement, writes = SimpleNamespace(id="may", created_at=time.time()), []

    class PausingDatabase:
        execute, __exit__ = db.execute, db.__exit__

        def __enter__(self):
            writes.append(None)
            if len(writes) == writes_before_pause + 1:
                job.store.advance(60)
                job.bank.bookings = lambda _: [SimpleNamespace(cents=cents) for cents in (3, 4)]
                job.rebuild(statement)

    bank = SimpleNamespace(bookings=lambda _: [SimpleNamespace(cents=cents) for cents in (1, 2)])
    job = load_in_memory("statements.py", db=PausingDatabase(), bank=bank)
    with pytest.raises(RuntimeError, match="a later attempt"):
        job.rebuild(statement)
    assert db.execute("SELECT cents FROM lines").fetchall() == [(3,), (4,)]

"""The examples of docs/guides/long-operations.md, with a hold of two seconds."""

import os
import re
import sqlite3
import subprocess
import time
from pathlib import Path
from types import SimpleNamespace

import pytest
from support import ROOT, example, fail, until

import idemd

PAGE = "docs/guides/long-operations.md"
ORDER = SimpleNamespace(id="1001", cents=500, created_at=time.time())


def load(server, *names, **module):
    for name in names:
        exec(example(name, server.url, page=PAGE).replace("hold=30", "hold=2"), module)
    return SimpleNamespace(**module)


@pytest.fixture
def shop(server):
    db, effects = sqlite3.connect(":memory:"), []
    db.executescript(
        "CREATE TABLE payments (id, fence); INSERT INTO payments VALUES ('1001', 0);"
        "CREATE TABLE entries (id INTEGER PRIMARY KEY, payment, cents)"
    )
    bank = SimpleNamespace(authorize=lambda _, key: effects.append("bank") or {"declined": False})
    mail = SimpleNamespace(send=lambda _: effects.append("mail"))
    yield load(server, "ledger.py", "pay.py", db=db, bank=bank, mail=mail, effects=effects)
    db.close()


def retry(call):
    return until(call, idemd.PendingError, idemd.HoldLostError)


def test_a_batch_is_renewed_and_a_second_run_has_the_same_keys(server):
    keys = []

    def transfer(payout, key):
        keys.append(key)
        if len(keys) == 2:
            before = server.redis.info()["idem_extended"]
            until(lambda: server.redis.info()["idem_extended"] > before)
            raise TimeoutError

    payouts = load(server, "payouts.py", bank=SimpleNamespace(transfer=transfer))
    batch = SimpleNamespace(id="7", created_at=time.time(), payouts=[SimpleNamespace(id=n) for n in range(3)])
    with pytest.raises(TimeoutError):
        payouts.pay_out(batch)
    server.redis.delete("payments:batch:7")
    assert payouts.pay_out(batch) == 3
    assert (keys[:2], len(set(keys))) == (keys[2:4], 3)


def test_an_operator_resolves_a_step_and_a_retry_finishes(server, shop, tmp_path):
    shop.mail.send = lambda _: fail(TimeoutError)
    with pytest.raises(TimeoutError):
        shop.pay(ORDER)
    with pytest.raises(idemd.AbandonedError, match="receipt"):
        retry(lambda: shop.pay(ORDER))
    script = re.search(r"```sh\n(.*?)```", (ROOT / PAGE).read_text(), re.DOTALL)[1].replace("7379", str(server.port))
    path = {"PATH": str(Path(os.environ["IDEMD"]).parent)}
    assert b"order:1001#receipt" in subprocess.check_output(["/bin/sh", "-ec", script], env=path, cwd=tmp_path)
    assert retry(lambda: shop.pay(ORDER)) == {"declined": False}
    assert (shop.effects, shop.db.execute("SELECT count(*) FROM entries").fetchone()) == (["bank"], (1,))


def test_the_ledger_refuses_a_worker_that_a_resolver_has_overtaken(shop):
    assert shop.find_entry(ORDER, 2) == idemd.RunAgain()
    assert shop.find_entry(ORDER, 1) is None
    with pytest.raises(idemd.NoEffect):
        shop.post(ORDER, 1)
    assert idemd.Completed(shop.post(ORDER, 2)) == shop.find_entry(ORDER, 3)

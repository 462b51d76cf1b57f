"""The examples of docs/how-it-works.md, docs/guides/worker.md and docs/guides/http.md."""

import sys
import time
import uuid
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from fastapi import HTTPException
from fastapi.testclient import TestClient
from pydantic import create_model
from support import example, fail, never

from idemd import MemoryStore, digest

RECEIPT = {"charge": "ch_1"}


def load(server, page, *names, **module):
    for name in names:
        exec(example(name, server.url, page=page), module)
    return SimpleNamespace(**module)


def order(order_id, cents=2000, age_days=0):
    return SimpleNamespace(id=order_id, card_token="visa", cents=cents, created_at=time.time() - age_days * 86_400)


def test_an_order_whose_record_has_expired_gets_the_providers_receipt(server):
    charges = {"1001": RECEIPT}
    shop = load(server, "docs/how-it-works.md", "resolver.py", "charge.py", charge=never, find_charge=charges.get)
    assert shop.handle(order("1001", age_days=10)) == RECEIPT


def test_a_late_delivery_asks_the_bank(server, monkeypatch):
    bank = SimpleNamespace(charge=never, find_charge=lambda reference: RECEIPT)
    monkeypatch.setitem(sys.modules, "shop", SimpleNamespace(bank=bank, queue=None))
    assert load(server, "docs/guides/worker.md", "worker.py").pay(order("1001", age_days=10)) == RECEIPT


def test_the_call_without_the_decorator_has_the_resolver(server, monkeypatch):
    bank = SimpleNamespace(find_charge=lambda reference: RECEIPT)
    monkeypatch.setitem(sys.modules, "shop", SimpleNamespace(bank=bank, queue=None))
    server.abandon("shop:charge:1001", digest(["visa", 2000]))
    worker = load(server, "docs/guides/worker.md", "worker.py", "call.py", order=order("1001"), charge=never)
    assert worker.receipt == RECEIPT


def test_the_route_charges_once(monkeypatch):
    users, store, bank = [SimpleNamespace(id=42)], MemoryStore(), Mock(Declined=PermissionError)
    bank.charge.side_effect = [bank.Declined, RECEIPT]
    shop = SimpleNamespace(
        Payment=create_model("Payment", card_token=str, cents=int),
        bank=bank,
        may_pay=lambda: users[0] if users else fail(HTTPException(403)),
    )
    monkeypatch.setitem(sys.modules, "shop", shop)
    exec(example("app.py", "URL", page="docs/guides/http.md").replace('"URL"', "store"), module := {"store": store})
    client, payment = TestClient(module["app"]), {"card_token": "visa", "cents": 2000}
    for _ in range(2):
        assert client.post("/payments", json=payment, headers={"Idempotency-Key": "k"}).status_code == 402
    module.update(client=client, payment=payment, count_charges=lambda: bank.charge.call_count, suspend=users.clear)
    exec(example("test_app.py", "", page="docs/guides/http.md"), module)


def test_the_routes_resolver_finds_the_charge_of_a_timeout(monkeypatch):
    store, bank = MemoryStore(), Mock(Declined=PermissionError, find_charge_async=AsyncMock(return_value=RECEIPT))
    bank.charge.side_effect = TimeoutError
    payment = create_model("Payment", card_token=str, cents=int)
    shop = SimpleNamespace(Payment=payment, bank=bank, may_pay=lambda: SimpleNamespace(id=42))
    monkeypatch.setitem(sys.modules, "shop", shop)
    exec(example("resolver.py", "", page="docs/guides/http.md"), module := {"store": store})
    app = example("app.py", "URL", page="docs/guides/http.md")
    options = "resolve_abandoned=ask_bank, created_at=time_of_key"
    exec(app.replace('"URL"', f"store, {options}").replace("wait=3", "wait=0"), module)
    client = TestClient(module["app"], raise_server_exceptions=False)
    request = {"json": {"card_token": "visa", "cents": 2000}, "headers": {"Idempotency-Key": str(uuid.uuid7())}}
    assert [client.post("/payments", **request).status_code for _ in range(2)] == [500, 409]
    store.advance(120)
    assert client.post("/payments", **request).json() == {"receipt": RECEIPT}
    bank.charge.assert_called_once()
    bank.find_charge_async.assert_awaited_once_with(reference=bank.charge.call_args.kwargs["reference"])

    def post(key):
        return client.post("/payments", json=request["json"], headers={"Idempotency-Key": str(key)})

    ten_days_old = uuid.UUID(int=uuid.uuid7().int - (10 * 86_400_000 << 80))
    assert post(ten_days_old).json() == {"receipt": RECEIPT}
    assert [post(key).status_code for key in ["1001", uuid.uuid4()]] == [400, 400]
    bank.charge.assert_called_once()


def test_a_failed_insert_after_the_call_is_repeated_without_a_charge(server, monkeypatch):
    bank, db, queue = Mock(Declined=PermissionError), Mock(), Mock()
    bank.charge.side_effect, db.insert_payment.side_effect = [RECEIPT], [ConnectionError, None]
    monkeypatch.setitem(sys.modules, "shop", SimpleNamespace(bank=bank, queue=queue))
    worker = vars(load(server, "docs/guides/worker.md", "worker.py", db=db, order=order(1002)))
    code = example("charge_and_row.py", "", page="docs/guides/ask-or-repeat.md")
    with pytest.raises(ConnectionError):
        exec(code, worker)
    exec(code, worker)
    db.insert_payment.assert_called_with(1002, RECEIPT)
    queue.ack.assert_called_once()

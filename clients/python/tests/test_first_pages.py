"""The examples of docs/how-it-works.md, docs/guides/clients.md and docs/guides/http.md."""

import sys
import time
from types import SimpleNamespace
from unittest.mock import Mock

from fastapi import HTTPException
from fastapi.testclient import TestClient
from pydantic import create_model
from support import Payments, example, fail, never

RECEIPT = {"charge": "ch_1"}


def load(server, page, *names, **module):
    for name in names:
        exec(example(name, server.url, page=page), module)
    return SimpleNamespace(**module)


def order(order_id, cents=2000, age_days=0):
    return SimpleNamespace(id=order_id, card="visa", cents=cents, created_at=time.time() - age_days * 86_400)


def test_an_order_whose_record_has_expired_gets_the_providers_receipt(server):
    charges = {"1001": RECEIPT}
    shop = load(server, "docs/how-it-works.md", "resolver.py", "charge.py", charge=never, find_charge=charges.get)
    assert shop.handle(order("1001", age_days=10)) == RECEIPT


def test_the_worker_acknowledges_only_finished_orders(server):
    provider, queue = Mock(), Mock()
    provider.charge.side_effect = [RECEIPT, TimeoutError]
    worker = load(server, "docs/guides/clients.md", "worker.py", provider=provider, queue=queue, db=Payments())
    for delivery, action in [
        (order("paid"), "ack"),
        (order("paid"), "ack"),
        (order("paid", cents=3000), "dead_letter"),
        (order("timed-out"), "retry_later"),
        (order("timed-out"), "retry_later"),
        (order("forgotten", age_days=10), "retry_later"),
    ]:
        queue.reset_mock()
        worker.handle(delivery)
        assert [name for name, _, _ in queue.method_calls] == [action], delivery
    assert provider.charge.call_count == 2


def test_the_route_charges_once(server, monkeypatch):
    rows, users, bank = {}, [SimpleNamespace(id=42)], SimpleNamespace(charge=Mock(return_value=RECEIPT))
    shop = SimpleNamespace(
        Cart=create_model("Cart", card=str, cents=int),
        Declined=PermissionError,
        bank=bank,
        db=SimpleNamespace(find_order=rows.get, insert_order=rows.setdefault),
        may_order=lambda: users[0] if users else fail(HTTPException(403)),
    )
    monkeypatch.setitem(sys.modules, "shop", shop)
    client, cart = TestClient(load(server, "docs/guides/http.md", "app.py").app), {"card": "visa", "cents": 2000}
    names = {"client": client, "cart": cart, "count_charges": lambda: bank.charge.call_count, "suspend": users.clear}
    load(server, "docs/guides/http.md", "test_app.py", **names)
    assert list(rows.values()) == [RECEIPT]

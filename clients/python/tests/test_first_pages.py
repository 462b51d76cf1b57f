"""The examples of docs/how-it-works.md, docs/guides/clients.md and docs/guides/http.md."""

import time
from types import SimpleNamespace
from unittest.mock import Mock

from support import example, never

from idemd.testing import assert_idempotent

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
    provider.find_charge.return_value = RECEIPT
    worker = load(server, "docs/guides/clients.md", "worker.py", provider=provider, queue=queue)
    for delivery, action in [
        (order("paid"), "ack"),
        (order("paid"), "ack"),
        (order("paid", cents=3000), "dead_letter"),
        (order("timed-out"), "retry_later"),
        (order("timed-out"), "retry_later"),
        (order("forgotten", age_days=10), "ack"),
    ]:
        queue.reset_mock()
        worker.handle(delivery)
        assert [name for name, _, _ in queue.method_calls] == [action], delivery
    assert provider.charge.call_count == 2


def test_the_route_charges_once(server):
    bank = SimpleNamespace(charge=Mock(return_value=RECEIPT))
    shop = load(server, "docs/guides/http.md", "app.py", __name__="shop", bank=bank, find_user=lambda _: "ada")
    client = shop.app.test_client()
    assert_idempotent(
        lambda key: client.post("/payments", json={"cents": 2000}, headers=key), lambda: bank.charge.call_count
    )

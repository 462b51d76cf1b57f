"""docs/guides/webhooks.md."""

import hmac
import json
import time

import pytest

from guides import DAY, load, replace_once, save
from provider import charges as shipments
from provider import hooks, time_out
from warehouse import tickets

KEY = "shop:paid:17"


@pytest.fixture
def deliver(server, monkeypatch):
    monkeypatch.setenv("WEBHOOK_SECRET", "secret")
    server.redis.execute_command("HORIZON", "CLEAR")
    tickets.clear()
    save("webhooks.md", "receiver.py", server)
    replace_once("receiver.py", "prefix=", "retry_for=0, prefix=")
    app = load("receiver").app
    event = {"id": "17", "type": "order.paid", "created": time.time(), "order": {"id": "a", "cents": 500}}

    def deliver(secret=b"secret", **changes):
        body = json.dumps(event | changes).encode()
        headers = {"X-Signature": hmac.new(secret, body, "sha256").hexdigest(), "Content-Type": "application/json"}
        return app.test_client().post("/webhooks/payments", data=body, headers=headers).status_code

    return deliver


def test_a_retry_may_change_all_but_the_order_and_its_amount(deliver):
    assert deliver() == 204
    assert deliver(attempt=2, order={"id": "a", "cents": 500, "status": "shipped"}) == 204
    assert deliver(order={"id": "a", "cents": 900}) == 202
    assert (len(shipments()), tickets) == (1, ["ConflictError"])


def test_a_second_shipment_reaches_a_person(server, deliver):
    def overtake():
        server.end_hold(KEY)
        assert deliver() == 204

    hooks["before_charge"] = overtake
    assert deliver() == 202
    assert (len(shipments()), tickets) == (2, ["SupersededError"])


def test_forged_and_ignored_events_leave_no_record(server, deliver):
    assert deliver(secret=b"guess") == 401
    assert deliver(type="order.viewed") == 204
    assert server.state(KEY) == "missing"
    assert not shipments()


@pytest.mark.parametrize("moment", ["before_charge", "after_charge"])
def test_the_sender_retries_until_a_failure_is_resolved(server, deliver, moment):
    hooks[moment] = time_out
    assert [deliver(), deliver()] == [503, 503]
    server.end_hold(KEY)
    assert deliver() == 204
    assert len(shipments()) == 1


def test_nothing_ships_without_idemd(server, deliver):
    server.stop()
    assert deliver() == 503
    assert not shipments()


def test_the_retention_covers_three_days(server, deliver):
    hooks["after_search"] = time_out
    assert deliver(created=time.time() - 3 * DAY) == 204
    assert server.redis.ttl(KEY) > 3 * DAY


def test_a_resend_after_the_retention_asks_the_warehouse(server, deliver):
    created = time.time() - 30 * DAY
    assert deliver(created=created) == 204
    assert server.redis.delete(KEY) == 1
    assert deliver(created=created) == 204
    assert len(shipments()) == 1

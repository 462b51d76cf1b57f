"""docs/guides/callers.md, against the gateway."""

import json
import socket
import subprocess
import threading

import pytest
from flask import Flask, abort, request
from support import free_port, until
from werkzeug.serving import make_server

from guides import DAY, load, running, save
from provider import charge, charges, hooks, new_order


@pytest.fixture(scope="module")
def backend_url():
    app = Flask(__name__)

    @app.post("/payments")
    def pay():
        if not isinstance(request.json["cents"], int):
            return {"error": "cents must be a whole number"}, 422
        result = charge(new_order(card_token=request.json["card_token"]))
        return result, 402 if result["declined"] else 201

    @app.get("/whoami")
    def whoami():
        """Identifies each caller by its token, which the guide warns of."""
        return "", 200, {"X-Principal": request.authorization.token}

    backend = make_server("127.0.0.1", 0, app, threaded=True)
    threading.Thread(target=backend.serve_forever, daemon=True).start()
    yield f"http://127.0.0.1:{backend.port}"
    backend.shutdown()


@pytest.fixture
def caller(server, backend_url, monkeypatch):
    port = free_port()
    monkeypatch.setenv("PAYMENTS_URL", f"http://127.0.0.1:{port}/payments")
    save("callers.md", "caller.py", server)
    addresses = ["--listen", f"127.0.0.1:{port}", "--upstream", backend_url, "--store", server.url]
    identity = ["--namespace", "shop", "--scope", "fixed=shop", "--principal", f"auth-url={backend_url}/whoami"]
    with running("idem-gateway", *addresses, *identity):
        until(lambda: socket.create_connection(("127.0.0.1", port)), OSError).close()
        yield load("caller")


@pytest.fixture
def payment(caller):
    return caller.new_payment("visa", 500)


def test_a_decline_is_final_and_another_card_has_another_key(caller, payment):
    declined = caller.new_payment("empty", 500)
    statuses = [caller.send(each, "ada").status for each in [declined, declined, payment, payment]]
    assert statuses == [402, 402, 201, 201]
    assert [result["declined"] for result in charges()] == [True, False]


def test_retries_pass_through_in_progress_and_abandoned_to_the_result(server, caller, payment):
    hooks["after_charge"] = lambda: abort(500)
    for reason in ["500", "in-progress"]:
        with pytest.raises(caller.RetryLater, match=reason):
            caller.send(payment, "ada")
    [key] = server.redis.scan_iter()
    server.end_hold(key)
    with pytest.raises(caller.RetryLater, match="abandoned"):
        caller.send(payment, "ada")

    owner = server.inspect(key)["owner"]
    resolve = ["idemctl", "resolve", f"127.0.0.1:{server.port}", key, "--owner", owner, "--completed", "-", "--http-status", "201"]
    subprocess.run(resolve, input=json.dumps(charges()[0]), text=True, check=True)
    assert [caller.send(payment, "ada").json()] == charges()


def test_reordered_json_is_a_reused_key(caller, payment):
    caller.send(payment, "ada")
    with pytest.raises(caller.NeedsReview, match="reused"):
        caller.send(payment | {"body": json.dumps({"cents": 500, "card_token": "visa"})}, "ada")
    assert [caller.send(payment, "ada").json()] == charges()


def test_a_stored_failure_ends_the_retries(caller, payment):
    hooks["after_charge"] = lambda: abort(400)
    with pytest.raises(caller.NeedsReview, match="400"):
        caller.send(payment, "ada")
    with pytest.raises(caller.NeedsReview, match="stored 400"):
        caller.send(payment, "ada")
    assert len(charges()) == 1


def test_a_corrected_request_needs_a_new_key(caller, payment):
    mistyped = caller.new_payment("visa", "12,50")
    with pytest.raises(caller.NeedsCorrection, match="whole number"):
        caller.send(mistyped, "ada")
    with pytest.raises(caller.NeedsReview, match="reused"):
        caller.send(mistyped | {"body": payment["body"]}, "ada")
    assert [caller.send(payment, "ada").json()] == charges()


def test_a_422_that_is_not_stored_allows_no_new_key(caller, payment, backend_url, monkeypatch):
    """The backend stands for a check in front of the stored responses."""
    monkeypatch.setenv("PAYMENTS_URL", f"{backend_url}/payments")
    with pytest.raises(caller.NeedsReview, match="422"):
        caller.send(caller.new_payment("visa", "12,50"), "ada")


@pytest.mark.parametrize(("status", "error"), [(429, "RetryLater"), (403, "NeedsReview")])
def test_a_refused_attempt_keeps_its_key(caller, payment, status, error):
    hooks["before_charge"] = lambda: abort(status)
    with pytest.raises(getattr(caller, error), match=str(status)):
        caller.send(payment, "ada")
    assert [caller.send(payment, "ada").json()] == charges()


def test_an_unreachable_service_is_retried_for_less_than_its_retention(caller, payment, monkeypatch):
    monkeypatch.setenv("PAYMENTS_URL", f"http://127.0.0.1:{free_port()}/payments")
    with pytest.raises(caller.RetryLater, match="no response"):
        caller.send(payment, "ada")
    payment["created_at"] -= 0.9 * DAY
    with pytest.raises(caller.NeedsReview, match="expired"):
        caller.send(payment, "ada")


def test_a_retry_with_another_api_key_charges_again(caller, payment):
    caller.send(payment, "ada")
    caller.send(payment, "ada-rotated")
    assert len(charges()) == 2

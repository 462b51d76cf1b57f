"""Stripe's SDK calls a backend through the gateway. stripe_sdk.cjs has the same steps."""

import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import stripe

gateway_port, backend_port = map(int, sys.argv[1:3])
refused, runs = threading.Event(), []


class Client(stripe.RequestsClient):
    def request(self, *args, **kwargs):
        response = super().request(*args, **kwargs)
        if response[1] == 409:
            refused.set()
        return response


class Backend(BaseHTTPRequestHandler):
    def do_POST(self):
        """Responds only after the first attempt has timed out and its retry has got 409."""
        runs.append(self.rfile.read(int(self.headers["Content-Length"])))
        refused.wait()
        self.wfile.write(b'HTTP/1.0 200 OK\r\nContent-Length: 14\r\n\r\n{"id": "ch_1"}')


def charge(amount, key, retries=0, timeout=60):
    addresses = {"api": f"http://127.0.0.1:{gateway_port}"}
    client = stripe.StripeClient("sk_test_ada", base_addresses=addresses, max_network_retries=retries, http_client=Client(timeout=timeout))
    return client.v1.charges.create({"amount": amount}, {"idempotency_key": key})


def failure(amount, key):
    try:
        charge(amount, key)
    except stripe.StripeError as error:
        return error.http_status, error.error.type, type(error)


stripe.enable_telemetry = False
assert failure(5, "k") == (502, "api_error", stripe.APIError)
threading.Thread(target=HTTPServer(("127.0.0.1", backend_port), Backend).serve_forever, daemon=True).start()
result = charge(5, "k", retries=20, timeout=0.5)
assert (result.id, result.last_response.headers["idempotent-replayed"], len(runs)) == ("ch_1", "true", 1)
assert failure(6, "k") == (409, "idempotency_error", stripe.APIError)
assert failure(5, "a b") == (400, "idempotency_error", stripe.IdempotencyError)
print("ok")

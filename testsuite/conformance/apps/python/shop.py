"""What the applications share: the provider's client, the options of idemd, telemetry and the server.

../README.md specifies them.
"""

import json
import logging
import os
import socket
from http.client import HTTPConnection
from urllib.parse import urlsplit

IDEMD_URL = os.environ.get("IDEMD_URL")
TELEMETRY = os.environ.get("TELEMETRY") == "1"
OPTIONS = {
    "namespace": "shop",
    "scope": "shop",
    "key_prefix": "payments:",
    "store_status": lambda status: status != 423,
    "no_effect_for": [ConnectionRefusedError],
}
ROUTES = {"payments": {}, "orders": {"repeatable": True}, "tips": {"key_required": False}, "transfers": {"hold": 3}}

logging.basicConfig(level=logging.INFO)
log = logging.getLogger("shop")


class CardDeclined(Exception):
    def body(self):
        return {"code": "card_declined", "charge": self.args[0]}


def bearer(request):
    scheme, _, name = request.headers.get("Authorization", "").partition(" ")
    return name if scheme == "Bearer" else None


def ask_provider(request, path, **fields):
    provider = HTTPConnection(urlsplit(request.headers["X-Provider"]).netloc)
    try:
        provider.request("POST", path, json.dumps(fields).encode(), {"Content-Type": "application/json"})
        return json.load(provider.getresponse())
    finally:
        provider.close()


def resolver(respond):
    """`respond(body, status)` builds a response of the framework."""
    from idemd import Completed, RunAgain

    def resolve(request, abandoned):
        found = ask_provider(
            request, "/lookups", id=abandoned.derive("bank"), user=abandoned.principal.subject, key=abandoned.key
        )
        if found["answer"] == "charged":
            return Completed(respond({"charge": found["charge"]}, 201))
        return RunAgain() if found["answer"] == "never-seen" else None

    return resolve


def start_telemetry():
    """Sentry finds the framework by itself. Each application adds its OpenTelemetry instrumentation."""
    import sentry_sdk
    from opentelemetry import trace
    from opentelemetry.sdk.trace import TracerProvider

    class Discard(sentry_sdk.Transport):
        def capture_envelope(self, envelope):
            pass

    sentry_sdk.init("http://key@localhost/1", transport=Discard, traces_sample_rate=1.0)
    trace.set_tracer_provider(TracerProvider())


def serve_asgi(app):
    import uvicorn

    listener = socket.create_server(("127.0.0.1", 0))
    print("ready", listener.getsockname()[1], flush=True)
    uvicorn.Server(uvicorn.Config(app, lifespan="off", log_config=None, access_log=False)).run([listener])


def serve_wsgi(app):
    from werkzeug.serving import make_server

    server = make_server("127.0.0.1", 0, app, threaded=True)
    print("ready", server.port, flush=True)
    server.serve_forever()

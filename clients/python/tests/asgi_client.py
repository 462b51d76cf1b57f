"""Calls an ASGI application without a server."""

import asyncio
import json
from types import SimpleNamespace
from urllib.parse import unquote

from support import PATIENCE, ROOT

from idemd.asgi import IdempotencyMiddleware, Policy, Principal

ADA = Principal("Bearer", "https://issuer.example", "ada")


def golden(name):
    return (ROOT / "clients/rust-http/testdata" / name).read_text().strip()


# The record of a request with the defaults below.
KEY, FINGERPRINT = golden("storage-key-full.txt"), golden("fingerprint-bare.hex")


def policy(server, **options):
    return Policy(server.url, **{"namespace": "shop", "principal": lambda _: ADA, "scope": lambda _: "acme", **options})


def layer(server, app, **options):
    return IdempotencyMiddleware(app, policy(server, **options))


async def request(app, target="/payments", method="POST", key="8e03978e", headers=(), chunks=(b"",), sent=None):
    """The client disconnects after its body. A chunk of `None` is an earlier disconnect."""
    path, _, query = target.partition("?")
    headers = [*headers, *([] if key is None else [("idempotency-key", key)])]
    scope = {"type": "http", "method": method, "path": unquote(path), "raw_path": path.encode()}
    scope |= {"query_string": query.encode(), "headers": [(name.encode(), value.encode()) for name, value in headers]}
    scope |= {"extensions": {"http.response.pathsend": {}}}
    chunks, messages, error = list(chunks), [], None

    async def receive():
        if chunks and chunks[0] is not None:
            return {"type": "http.request", "body": chunks.pop(0), "more_body": bool(chunks)}
        return {"type": "http.disconnect"}

    async def send(message):
        messages.append(message)
        if sent:
            sent()

    try:
        await asyncio.wait_for(app(scope, receive, send), PATIENCE)
    except* ZeroDivisionError as raised:
        error = raised
    start, *parts = messages or [{"status": None, "headers": []}]
    body = b"".join(part["body"] for part in parts)
    pairs = [[name.decode(), value.decode()] for name, value in start["headers"]]
    return SimpleNamespace(status=start["status"], headers=dict(pairs), pairs=pairs, body=body, error=error)


def call(*args, **options):
    return asyncio.run(request(*args, **options))


def check(response, problem):
    assert (response.status, json.loads(response.body)["detail"]) == (problem.status, problem.detail)
    assert response.headers["content-type"] == "application/problem+json"


def raw(status, headers=(), body=b"", **start):
    async def app(scope, receive, send):
        await send({"type": "http.response.start", "status": status, "headers": headers, **start})
        await send({"type": "http.response.body", "body": body})

    return app

"""Adds the test routes to the README's app.py."""

import io
import itertools
from dataclasses import replace

import flask
from app import app, policy
from flask.views import MethodView
from shop import charge

from idemd.flask import idempotent

policy = replace(policy, replay_headers=["Link"])


@app.before_request
def parse_like_a_csrf_check():
    flask.request.form.get("token")


def act(kind):
    charge(kind)
    request = flask.request
    match kind:
        case "stream":
            return flask.stream_with_context(iter([b"a", "b"]))
        case "file":
            return flask.send_file(io.BytesIO(b"ab"), "text/plain")
        case "endless" | "events":
            return flask.Response(
                itertools.repeat(b"x" * 999), mimetype="text/event-stream" if kind == "events" else None
            )
        case "upload":
            return request.files["file"].read()
    headers = {"Set-Cookie": "a=1", "Link": "<a>", "Location": "/a", "Idempotent-Replayed": "forged"}
    return request.get_data(), 201, headers


class Payments(MethodView):
    @idempotent(policy)
    async def post(self, kind):
        return act(kind)


app.add_url_rule("/function/<path:kind>", "function", idempotent(policy)(act), methods=["GET", "POST"])
app.add_url_rule("/class/<kind>", view_func=Payments.as_view("class"))
app.add_url_rule("/optional/<kind>", "optional", idempotent(replace(policy, key_required=False))(act), methods=["POST"])

"""The shop in Flask."""

from functools import wraps

import shop
from flask import Flask, abort, g, make_response, request
from werkzeug.exceptions import HTTPException, default_exceptions

from idemd.flask import Policy, Principal, idempotent, operation_key

if shop.TELEMETRY:
    shop.start_telemetry()
app = Flask(__name__)


@app.before_request
def check_body():
    match request.headers.get("X-Peek"):
        case "keep":
            request.get_data()
        case "consume":
            request.stream.read()


@app.before_request
def login():
    g.user = shop.bearer(request) or abort(401)


@app.after_request
def renew_session(response):
    if "user" in g:
        response.set_cookie("session", g.user)
    return response


@app.after_request
def log_request(response):
    shop.log.info("%d bytes, order %s", len(response.get_data()), g.get("order_id"))
    return response


@app.errorhandler(shop.CardDeclined)
def card_declined(error):
    return error.body(), 402


@app.errorhandler(ConnectionRefusedError)
def provider_down(error):
    return {"error": "The provider is unavailable."}, 503


@app.errorhandler(HTTPException)
def http_error(error):
    return {"error": error.name}, error.code


def payer_required(view):
    @wraps(view)
    def wrapper():
        if request.headers.get("X-Role") == "viewer":
            abort(403)
        return view()

    return wrapper


def in_english(view):
    @wraps(view)
    def wrapper():
        if (result := view()) is not None:
            result = make_response(result)
            result.headers["Content-Language"] = "en"
        return result

    return wrapper


@in_english
def pay():
    card, cents = request.json.get("card"), request.json.get("cents")
    if not isinstance(card, str) or not isinstance(cents, int) or cents <= 0:
        abort(400)
    derived = operation_key(request).derive("bank") if shop.IDEMD_URL else ""
    reply = shop.ask_provider(request, "/charges", id=derived, user=g.user, card=card, cents=cents)
    match reply["answer"]:
        case "approve":
            g.order_id = charge = reply["charge"]
            response = make_response({"charge": charge, "cents": cents}, 201, {"Location": f"/payments/{charge}"})
            response.set_cookie("receipt", charge)
            return response
        case "decline":
            raise shop.CardDeclined(reply["charge"])
        case "fail":
            # Werkzeug has no class for some statuses, such as 402.
            status = reply["status"]
            raise default_exceptions.get(status) or type("Failure", (HTTPException,), {"code": status})
        case "respond":
            return {"charge": reply["charge"]}, reply["status"]
        case "crash":
            raise RuntimeError("the shop has a bug")


if shop.IDEMD_URL:
    policy = Policy(
        shop.IDEMD_URL,
        principal=lambda request: Principal("Bearer", "", g.user),
        resolve_abandoned=shop.resolver(make_response),
        **shop.OPTIONS,
    )
for name, options in shop.ROUTES.items():
    view = idempotent(policy.with_options(**options))(pay) if shop.IDEMD_URL else pay
    app.post(f"/{name}", endpoint=name)(payer_required(view))
if shop.TELEMETRY:
    from opentelemetry.instrumentation.flask import FlaskInstrumentor

    FlaskInstrumentor().instrument_app(app)
shop.serve_wsgi(app)

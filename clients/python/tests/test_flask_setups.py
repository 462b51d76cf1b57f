"""Orders of decorators, and frameworks on top of Flask. Each set-up works, or fails before the work."""

import time
from dataclasses import dataclass, replace
from functools import partial, wraps

import apiflask
import flask
import flask_restful.fields
import flask_restx
import flask_smorest
import marshmallow
import pytest
from flask.views import MethodView
from support import never

from idemd.flask import Policy, Principal, idempotent

Out = marshmallow.Schema.from_dict({"id": marshmallow.fields.Int()})
PAYMENT = {"id": 1, "secret": "x"}


@pytest.fixture
def policy(server):
    return Policy(server.url, namespace="shop", principal=lambda _: Principal("", "", "ada"), scope=lambda _: "acme")


def post(app, path="/pay", **headers):
    app.testing = True
    return app.test_client().post(path, headers={"Idempotency-Key": "k", **headers})


def smorest(cover, pay):
    app, blueprint = flask.Flask("shop"), flask_smorest.Blueprint("pay", "pay")
    app.config.update(API_TITLE="shop", API_VERSION="1", OPENAPI_VERSION="3.0.2")
    blueprint.post("/pay")(cover(blueprint.response(201, Out), pay))
    flask_smorest.Api(app).register_blueprint(blueprint)
    return app


def api_flask(cover, pay):
    app = apiflask.APIFlask("shop")
    app.post("/pay")(cover(app.output(Out, 201), pay))
    return app


def resource(framework):
    def build(cover, pay):
        app, serialize = flask.Flask("shop"), framework.marshal_with({"id": framework.fields.Integer})
        method = cover(serialize, lambda self: (pay(), 201))
        framework.Api(app).add_resource(type("Pay", (framework.Resource,), {"post": method}), "/pay")
        return app

    return build


@pytest.mark.parametrize("build", [smorest, api_flask, resource(flask_restful), resource(flask_restx)])
@pytest.mark.parametrize("innermost", [True, False])
def test_the_serialized_response_is_stored(policy, build, innermost):
    def cover(serialize, view):
        return serialize(idempotent(policy)(view)) if innermost else idempotent(policy)(serialize(view))

    runs = []
    app = build(cover, lambda: runs.append(1) or PAYMENT)
    assert [(each.status_code, each.json) for each in (post(app), post(app))] == [(201, {"id": 1})] * 2
    conflict = post(app, "/pay?other")
    assert (conflict.status_code, conflict.json["error"]["type"], runs) == (409, "idempotency_error", [1])


def test_outer_decorators_filter_once_and_authorize_each_time(policy):
    app, allowed = flask.Flask("shop"), [True]

    def envelope(view):
        def wrapper():
            allowed or flask.abort(403)
            return {"data": flask.make_response(view()).json.get("id")}

        return wrapper

    @app.post("/pay")
    @envelope
    @idempotent(policy)
    def pay():
        return PAYMENT

    assert [post(app).json for _ in range(2)] == [{"data": 1}] * 2
    allowed.clear()
    assert post(app).status_code == 403


def test_outer_decorators_add_headers_to_replays_and_cannot_compress_the_stored_body(policy):
    app = flask.Flask("shop")

    def cors(view):
        def wrapper():
            response = flask.make_response(view())
            response.headers["Access-Control-Allow-Origin"] = "*"
            return response

        return wrapper

    app.post("/pay")(cors(idempotent(policy)(lambda: str(flask.request.accept_encodings))))
    app.after_request(lambda response: response.headers.add("Seen", flask.request.accept_encodings) or response)
    for response in [post(app, **{"Accept-Encoding": "gzip"}) for _ in range(2)]:
        assert (response.text, response.headers["Seen"]) == ("identity", "gzip")
        assert response.headers["Access-Control-Allow-Origin"] == "*"


@pytest.mark.parametrize("blueprint", [False, True])
def test_idempotent_above_a_route_fails(policy, blueprint):
    app = flask.Flask("shop")
    routes = flask.Blueprint("pay", "pay") if blueprint else app

    @routes.post("/below", endpoint="below")
    @idempotent(policy)
    @routes.post("/pay")
    def pay():
        never()

    idempotent(policy)(routes.post("/called")(lambda: never()))
    if blueprint:
        app.register_blueprint(routes)
    for path in ("/pay", "/called"):
        with pytest.raises(TypeError, match="above the route"):
            post(app, path)


def test_a_function_can_serve_a_covered_and_a_plain_route(policy):
    def pay():
        return "paid"

    app = flask.Flask("shop")
    app.post("/pay", endpoint="covered")(idempotent(policy)(pay))
    app.post("/plain")(pay)
    assert ["Idempotent-Replayed" in post(app, path).headers for path in ["/plain", "/pay"] * 2] == [0, 0, 0, 1]


def with_wraps(view):
    return wraps(view)(lambda: view())


def without_wraps(view):
    return lambda: view()


class AsObject:
    def __init__(self, view):
        self.view = view


@pytest.mark.parametrize("login", [with_wraps, without_wraps, AsObject, apiflask.HTTPTokenAuth().login_required])
def test_a_decorator_below_idempotent_is_rejected(policy, login):
    with pytest.raises(TypeError, match=r"skip the decorator.*directly above def"):

        @idempotent(policy)
        @login
        def pay():
            pass


def test_only_the_methods_of_a_class_can_be_covered(policy):
    class Listed(MethodView):
        decorators = (idempotent(policy),)

    class Dispatched(MethodView):
        post = never

        @idempotent(policy)
        def dispatch_request(self):
            never()

    with pytest.raises(TypeError, match="decorate its methods"):
        Listed.as_view("pay")
    app = flask.Flask("shop")
    app.post("/pay")(Dispatched.as_view("pay"))
    with pytest.raises(TypeError, match="decorate the methods"):
        post(app)


async def coroutine(*_):
    pass


@pytest.mark.parametrize(
    "options",
    [
        {"principal": coroutine},
        {"scope": coroutine},
        {"resolve_abandoned": coroutine},
        {"on_outcome": coroutine},
        {"store_status": lambda status: None},
        {"store_status": lambda status: status < 500 or 1 / 0},
        {"key_required": None},
    ],
)
def test_a_faulty_option_fails_at_construction(policy, options):
    with pytest.raises((TypeError, ZeroDivisionError)):
        replace(policy, **options)


@pytest.mark.parametrize("name", ["principal", "scope"])
@pytest.mark.parametrize(
    "result", [None, "", 7, b"x", Principal("", "", 7), Principal(None, "", "a"), coroutine, never]
)
def test_a_faulty_callback_stops_the_request(policy, server, name, result):
    app, runs = flask.Flask("shop"), []
    callback = {name: lambda _: result() if callable(result) else result}
    app.post("/pay")(idempotent(replace(policy, **callback))(lambda: runs.append(1)))
    assert app.test_client().post("/pay", headers={"Idempotency-Key": "k"}).status_code in (401, 500)
    assert (runs, server.redis.dbsize()) == ([], 0)


def test_the_options_for_redirects(policy):
    app = flask.Flask("shop")
    cover = idempotent(
        replace(policy, store_status=lambda status: status not in (307, 308), replay_headers=["Location"])
    )
    app.post("/old", endpoint="old")(cover(lambda: flask.redirect("/pay", 307)))
    app.post("/pay/")(cover(lambda: flask.redirect("/receipt", 303)))
    assert [post(app, path).status_code for path in ("/old", "/pay", "/pay/")] == [307, 308, 303]
    assert post(app, "/pay/").location == "/receipt"


@pytest.mark.parametrize("reject", [lambda _: flask.abort(404), lambda _: ("", 404), lambda value: value["id"]])
def test_a_check_after_the_view_stops_a_replay(policy, reject):
    def check(view):
        return lambda: reject(view()) if "Revoked" in flask.request.headers else view()

    app = flask.Flask("shop")
    app.register_error_handler(TypeError, lambda _: ("", 404))
    app.post("/pay")(check(idempotent(policy)(lambda: PAYMENT)))
    assert [post(app).status_code, post(app, Revoked="1").status_code] == [200, 404]


def test_a_known_serializer_may_fail_on_a_replay(policy):
    app = flask.Flask("shop")
    serialize = flask_restful.marshal_with({"id": flask_restful.fields.Integer(attribute=lambda value: value["id"])})
    app.post("/pay")(serialize(idempotent(policy)(lambda: PAYMENT)))
    assert [post(app).json for _ in range(2)] == [{"id": 1}] * 2


@pytest.mark.parametrize("always", [False, True])
def test_a_replay_has_the_body_that_after_request_produced(policy, always):
    app = flask.Flask("shop")
    app.post("/pay")(idempotent(policy)(lambda: flask.g.setdefault("hide", True) and PAYMENT))

    @app.after_request
    def redact(response):
        if always or "hide" in flask.g:
            response.set_data(flask.json.dumps({"data": response.json.get("id")}))
        response.headers["Access-Control-Allow-Origin"] = "*"
        return response

    for each in (post(app), post(app)):
        assert (each.json, each.headers["Access-Control-Allow-Origin"]) == ({"data": 1}, "*")
        assert "Idemd-Filtered" not in each.headers


@dataclass
class Shop:
    name: str

    def __call__(self):
        return self.name


@pytest.mark.parametrize("build", [Shop, lambda name: Shop(name).__call__, lambda name: partial(str, name)])
def test_idempotent_above_the_route_of_an_object_fails(policy, build):
    app = flask.Flask("shop")
    idempotent(policy)(app.post("/above", endpoint="above")(build("a")))
    app.post("/pay", endpoint="covered")(idempotent(policy)(build("a")))
    app.post("/plain", endpoint="plain")(build("a"))
    with pytest.raises(TypeError, match="above the route"):
        post(app, "/above")
    assert ["Idempotent-Replayed" in post(app, path).headers for path in ["/plain", "/pay"] * 2] == [0, 0, 0, 1]


def test_a_handler_cannot_mark_its_body_as_filtered(policy, server):
    app = flask.Flask("shop")
    app.post("/pay")(idempotent(policy)(lambda: (PAYMENT, {"Idemd-Filtered": "true"})))
    post(app)
    assert b"idemd-" not in server.redis.get(*server.redis.keys())


def test_created_at_gets_the_request_and_the_key(policy):
    def created_at(request, key):
        return time.time() if key == "new" else request.args.get("created", type=float)

    app = flask.Flask("shop")
    app.post("/pay")(idempotent(replace(policy, keep_unresolved=True, created_at=created_at))(lambda: "paid"))
    assert post(app).status_code == 400
    assert "forgotten" in post(app, "/pay?created=0").json["detail"]
    assert post(app, **{"Idempotency-Key": "new"}).text == "paid"

"""Routes that look protected or authorized, but would not be, are refused when the application starts."""

from functools import partial, wraps

import pytest
from asgi_client import call
from django.contrib.auth.decorators import login_required, permission_required, user_passes_test
from fastapi import APIRouter, FastAPI, Request
from fastapi.routing import APIRoute
from starlette.authentication import requires
from starlette.endpoints import HTTPEndpoint
from starlette.middleware import Middleware
from starlette.middleware.gzip import GZipMiddleware
from starlette.routing import Mount, Route
from support import never
from test_http_results import policy

import idemd.asgi
import idemd.django
from idemd import InvalidError
from idemd.fastapi import idempotent_route


def protected_router():
    return APIRouter(route_class=idempotent_route(policy(idemd.asgi)))


def plain_router(method="post", **options):
    router = APIRouter(**options)
    getattr(router, method)("/refunds")(lambda: 7)
    return router


def around(router):
    outer = APIRouter()
    outer.include_router(router, prefix="/inner")
    return outer


@pytest.mark.parametrize("method", ["post", "put", "patch", "delete"])
@pytest.mark.parametrize("wrap", [lambda router: router, around])
def test_a_protected_router_refuses_to_include_an_unprotected_route(method, wrap):
    with pytest.raises(InvalidError, match="/refunds' would run for every retry"):
        protected_router().include_router(wrap(plain_router(method)), prefix="/v1")


def test_an_application_with_the_route_class_refuses_it_too():
    app = FastAPI()
    app.router.route_class = idempotent_route(policy(idemd.asgi))
    with pytest.raises(InvalidError, match="every retry"):
        app.include_router(plain_router())


def test_an_included_router_refuses_a_later_unprotected_route():
    class OwnRoute(APIRoute):
        pass

    included = APIRouter(route_class=OwnRoute)
    protected_router().include_router(included)
    included.get("/balance")(lambda: 7)
    assert isinstance(included.routes[0], OwnRoute)
    for add in (lambda: included.post("/refunds")(lambda: 7), lambda: included.include_router(plain_router())):
        with pytest.raises(InvalidError, match="every retry"):
            add()


def test_routers_that_are_protected_or_only_read_can_be_included():
    app, outer, inner, runs = FastAPI(), protected_router(), protected_router(), []
    inner.post("/payments")(lambda: runs.append(1))
    outer.include_router(around(inner))
    outer.include_router(plain_router("get"))
    app.include_router(outer)
    app.include_router(plain_router(), prefix="/open")
    assert ([call(app, "/inner/payments").status for _ in range(2)], runs) == ([200, 200], [1])
    assert call(app, "/refunds", "GET", None).body == call(app, "/open/refunds", key=None).body == b"7"


def logged(function):
    return wraps(function)(lambda request: function(request))


@requires("pay")
def blocking(request: Request):
    never()


@requires("pay", redirect="login")
async def awaited(request: Request):
    never()


class Payments(HTTPEndpoint):
    @requires("pay")
    async def post(self, request: Request):
        never()


class Balance(HTTPEndpoint):
    @requires("read")
    async def get(self, request: Request):
        never()


def middleware():
    return [Middleware(idemd.asgi.IdempotencyMiddleware, policy=policy(idemd.asgi)), Middleware(GZipMiddleware)]


GUARDED = [blocking, awaited, logged(blocking), partial(awaited), Payments({"type": "http"}, never, never).post]


@pytest.mark.parametrize("endpoint", GUARDED)
def test_fastapi_refuses_requires(endpoint):
    protected_router().get("/payments")(endpoint)
    with pytest.raises(InvalidError, match=r"@requires.* in a dependency"):
        protected_router().post("/payments")(endpoint)


@pytest.mark.parametrize("endpoint", [*GUARDED, Payments])
def test_starlette_refuses_requires(endpoint):
    with pytest.raises(InvalidError, match=r"@requires.* in an earlier middleware"):
        Route("/payments", endpoint, methods=["POST"], middleware=middleware())
    with pytest.raises(InvalidError, match="@requires"):
        Mount("/v1", routes=[Route("/payments", endpoint, methods=["POST"])], middleware=middleware())


def test_starlette_accepts_requires_where_nothing_is_replayed():
    routes = [Route("/payments", logged(never), methods=["POST"]), Route("/a", awaited), Route("/b", Balance)]
    assert isinstance(Mount("/v1", routes=routes, middleware=middleware()).app, idemd.asgi.IdempotencyMiddleware)


@pytest.mark.parametrize("guard", [login_required, permission_required("shop.pay"), user_passes_test(never)])
def test_django_refuses_its_own_guards_below_the_decorator(guard):
    idempotent = idemd.django.idempotent(policy(idemd.django))
    guard(idempotent(logged(never)))
    with pytest.raises(InvalidError, match="below login_required"):
        idempotent(logged(guard(never)))

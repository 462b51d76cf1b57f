"""Orders of decorators, and frameworks on top of Django."""

import asyncio
import gzip
import threading
from contextlib import suppress
from contextvars import ContextVar
from functools import wraps
from unittest.mock import patch

import ninja
import pytest
from django.core.exceptions import ImproperlyConfigured, PermissionDenied
from django.db import IntegrityError, connection, transaction
from django.http import HttpResponse, JsonResponse
from django.middleware.csrf import get_token
from django.test import AsyncClient, Client, override_settings
from django.utils.decorators import method_decorator
from django.utils.deprecation import MiddlewareMixin
from django.views import View
from django.views.decorators.clickjacking import xframe_options_exempt
from django.views.decorators.csrf import csrf_exempt
from django.views.decorators.gzip import gzip_page
from django_client import MIDDLEWARE, ninja_api, route
from ninja.decorators import decorate_view
from ninja.pagination import paginate
from rest_framework import decorators, permissions, response, viewsets
from support import PATIENCE, fail, never

from idemd import InvalidError, NoEffect
from idemd._http._problems import Problem
from idemd.django import Policy, Principal, idempotent


@pytest.fixture
def cover(server):
    ada = Principal("", "", "ada")
    return idempotent(Policy(server.url, namespace="shop", principal=lambda _: ada, scope=lambda _: "acme"))


def post(view, method="POST", raises=True, **headers):
    route(view)
    headers = {"Idempotency-Key": "k", "Accept-Encoding": "gzip", **headers}
    return Client(raise_request_exception=raises).generic(method, "/pay", headers=headers)


def own_login(view):
    def wrapper(*args, **kwargs):
        if args[-1].headers.get("Revoked"):
            raise PermissionDenied
        return view(*args, **kwargs)

    return wrapper


def test_a_transaction_may_be_below_and_compression_above_or_inside(cover):
    inner = gzip_page(lambda request: HttpResponse(bytes(999)))
    view = gzip_page(cover(csrf_exempt(transaction.atomic(lambda request: inner(request)))))
    first, replay = post(view), post(view)
    assert (gzip.decompress(first.content), replay.content) == (bytes(999), bytes(999))
    assert "Content-Encoding" not in replay


def test_methods(cover):
    class Pay(View):
        @own_login
        @method_decorator(cover)
        def post(self, request):
            return HttpResponse(status=201)

        @cover
        def put(self, request):
            never()

    assert [post(Pay.as_view()).get("Idempotent-Replayed") for _ in range(2)] == [None, "true"]
    assert post(Pay.as_view(), Revoked="1").status_code == 403
    with pytest.raises(InvalidError, match="method_decorator"):
        post(Pay.as_view(), "PUT")


class Out(ninja.Schema):
    id: int


def test_ninja_authorizes_each_request_and_its_serialized_response_is_stored(cover):
    api, runs = ninja_api(auth=lambda request: not request.headers.get("Revoked")), []
    router = ninja.Router()

    @router.post("/pay", response={201: Out})
    @decorate_view(gzip_page)
    @cover
    def pay(request, cents: int = 5):
        runs.append(cents)
        return {"id": 1, "secret": "x"}

    api.add_router("", router)
    urls = api.urls
    assert [(each.status_code, each.json()) for each in (post(urls), post(urls))] == [(201, {"id": 1})] * 2
    assert (post(urls, Revoked="1").status_code, runs) == (401, [5])


def test_rest_framework_stores_the_filtered_response(cover):
    def public(view):
        return wraps(view)(lambda request: response.Response({"id": view(request).data["id"]}, 201))

    view = decorators.api_view(["POST"])(public(cover(lambda request: response.Response({"id": 1, "secret": "x"}))))
    for marker in (None, "true"):
        each = post(view)
        assert (each.status_code, each.json(), each.get("Idempotent-Replayed")) == (201, {"id": 1}, marker)


def filtering_middleware(inner):
    def handle(request):
        result = inner(request)
        if hasattr(result, "data"):
            del result.data["secret"]
            result._is_rendered = False
            result.render()
        return result

    return handle


@override_settings(MIDDLEWARE=[f"{__name__}.filtering_middleware", *MIDDLEWARE])
def test_a_middleware_filters_the_data_of_a_replay(cover):
    view = decorators.api_view(["POST"])(cover(lambda request: response.Response({"id": 1, "secret": "x"})))
    assert [post(view).json() for _ in range(2)] == [{"id": 1}] * 2


def test_rest_framework_checks_has_permission_before_a_replay_and_looks_up_no_object(cover):
    class IsOwner(permissions.BasePermission):
        def has_permission(self, request, view):
            return not request.headers.get("Revoked")

    @cover
    class Charges(viewsets.GenericViewSet):
        permission_classes = (permissions.AllowAny & IsOwner,)

        def refund(self, request):
            return response.Response(1)

    view = Charges.as_view({"post": "refund"}, detail=True)
    assert [post(view, Revoked=each).status_code for each in ("1", "", "", "1")] == [403, 200, 200, 403]


@pytest.mark.parametrize("handled", [False, True])
@pytest.mark.parametrize("framework", ["rest", "ninja"])
def test_an_exception_of_an_outer_decorator_stops_a_replay(cover, framework, handled):
    def check(view):
        return wraps(view)(lambda request: (view(request), 1 / int(request.headers["Rights"]))[0])

    def handle(*_):
        return HttpResponse(status=500)

    pay, api = check(cover(lambda request: HttpResponse("secret"))), ninja_api()
    if framework == "rest":
        view = decorators.api_view(["POST"])(pay)
        if handled:
            view.cls.get_exception_handler = lambda _: handle
    else:
        api.post("/pay")(pay)
        if handled:
            api.add_exception_handler(Exception, handle)
        view = api.urls
    assert [post(view, raises=False, Rights=each).status_code for each in "101"] == [200, 500, 200]


def test_the_pagination_of_ninja_works_inside(cover):
    api = ninja_api()
    api.post("/pay", response=list[int])(cover(paginate(lambda request, **_: [1])))
    urls = api.urls
    assert [post(urls).json() for _ in range(2)] == [{"items": [1], "count": 1}] * 2


def test_a_subclass_stays_covered(cover):
    @cover
    class Base(View):
        def post(self, request):
            return HttpResponse(str(connection.in_atomic_block))

    class Login(View):
        def dispatch(self, request):
            return HttpResponse(status=403) if "Revoked" in request.headers else super().dispatch(request)

    before, after = type("Before", (Login, Base), {}), type("After", (Base, Login), {})
    with patch.dict(connection.settings_dict, ATOMIC_REQUESTS=True):
        for each in (cover(type("Twice", (Base,), {})), before, after):
            responses = [post(each.as_view(), **{"Idempotency-Key": each.__name__}) for _ in range(2)]
            assert [(r.content, "Idempotent-Replayed" in r) for r in responses] == [(b"True", False), (b"True", True)]
    assert [post(each.as_view(), Revoked="1").status_code for each in (before, after)] == [403, 403]


def test_a_mixin_may_choose_the_method_or_add_the_key(server):
    ada = Principal("", "", "ada")
    policy = Policy(server.url, namespace="shop", principal=lambda _: ada, scope=lambda _: "acme", key_required=False)

    class Form:
        def dispatch(self, request):
            request.method = request.headers.get("Method", request.method)
            request.META.setdefault("HTTP_IDEMPOTENCY_KEY", "from-form")
            return super().dispatch(request)

    class Pay(Form, idempotent(policy)(type("Base", (View,), {}))):
        def post(self, request):
            return HttpResponse(status=302)

        def put(self, request):
            return self.post(request)

    route(Pay.as_view())
    for headers in ({}, {"Idempotency-Key": "k", "Method": "PUT"}):
        responses = [Client().post("/pay", headers=headers) for _ in range(2)]
        assert [(r.status_code, "Idempotent-Replayed" in r) for r in responses] == [(302, False), (302, True)]


def test_a_view_set_may_have_its_own_dispatch(cover):
    @cover
    class Payments(viewsets.ViewSet):
        def dispatch(self, *args, **kwargs):
            return super().dispatch(*args, **kwargs)

        def create(self, request):
            return response.Response(status=201)

    assert [post(Payments.as_view({"post": "create"})).get("Idempotent-Replayed") for _ in range(2)] == [None, "true"]
    assert post(Payments.as_view({"put": "create"})).status_code == 405


def logging_middleware(inner):
    def handle(request):
        result = inner(request)
        repr([request.user, request.GET, request.POST, request.headers, getattr(request, "id", None), vars(request)])
        repr(
            [
                len(result.content),
                dict(request.META),
                dict(result.items()),
                result.get("Vary"),
                getattr(result, "data", None),
            ]
        )
        return result

    return handle


@pytest.mark.parametrize("rest", [False, True])
@override_settings(
    SESSION_ENGINE="django.contrib.sessions.backends.signed_cookies",
    MIDDLEWARE=[
        f"{__name__}.logging_middleware",
        "django.middleware.security.SecurityMiddleware",
        "django.middleware.gzip.GZipMiddleware",
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.middleware.locale.LocaleMiddleware",
        "django.middleware.common.CommonMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "django.contrib.messages.middleware.MessageMiddleware",
        "django.middleware.clickjacking.XFrameOptionsMiddleware",
        *MIDDLEWARE,
    ],
)
def test_the_middleware_of_django_and_a_logger_pass_a_replay(cover, rest):
    @xframe_options_exempt
    def work(request):
        request.id, request.note, request.user = 7, [request.GET, request.POST], "ada"
        request.session["token"] = get_token(request)
        headers = {"X-Frame-Options": "DENY", "Referrer-Policy": "origin", "Vary": "Origin"}
        return (response.Response if rest else JsonResponse)({"id": 1}, headers=headers)

    view = cover(lambda request: work(getattr(request, "_request", request)))
    view = decorators.api_view(["POST"])(view) if rest else view
    assert [post(view).json() for _ in range(2)] == [{"id": 1}] * 2


def consuming_middleware(inner):
    def handle(request):
        request.read(int(request.headers["Read"]))
        request.POST.get("token")
        return inner(request)

    return handle


@pytest.mark.parametrize("rest", [False, True])
@pytest.mark.parametrize("content_type", ["application/json", "application/x-www-form-urlencoded"])
@override_settings(MIDDLEWARE=[f"{__name__}.consuming_middleware", *MIDDLEWARE])
def test_a_consumed_body_is_not_an_empty_form(cover, server, rest, content_type):
    route(decorators.api_view(["POST"])(cover(never)) if rest else cover(never))
    for size in ("1", "99"):
        refusal = Client().post("/pay", "cents=5", content_type, headers={"Idempotency-Key": "k", "Read": size})
        assert (refusal.status_code, refusal.json()["detail"]) == (500, Problem.BODY_READ.detail)
    assert server.redis.dbsize() == 0


def test_a_chunked_body_that_django_drops_under_wsgi_is_refused(cover):
    assert post(cover(never), **{"Transfer-Encoding": "chunked"}).status_code == 411


def atomic_middleware(inner):
    return transaction.atomic(inner)


def test_set_ups_that_would_lose_a_result_or_skip_permissions_fail_before_begin(cover, server):
    async def pay(request):
        pass

    for view, text in [(pay, "async view"), (decorators.api_view(["POST"])(never), "permission classes")]:
        with pytest.raises(InvalidError, match=text):
            cover(view)
    for middleware, text in [([], "last in MIDDLEWARE"), ([f"{__name__}.atomic_middleware", *MIDDLEWARE], "commit")]:
        with override_settings(MIDDLEWARE=middleware), pytest.raises(ImproperlyConfigured, match=text):
            post(cover(never))
    assert server.redis.dbsize() == 0


def test_a_rendered_failure_of_a_commit_is_not_a_result(cover, server):
    @cover
    def pay(request):
        transaction.on_commit(lambda: fail(OSError))
        return HttpResponse(status=201)

    with (
        patch.dict(connection.settings_dict, ATOMIC_REQUESTS=True),
        override_settings(MIDDLEWARE=[f"{__name__}.Redirects", *MIDDLEWARE]),
    ):
        assert [post(pay).status_code for _ in range(2)] == [302, 409]


@pytest.mark.parametrize(
    ("status", "savepoint", "statuses"),
    [(201, False, [500, 409]), (302, False, [500, 409]), (402, False, [402, 402]), (201, True, [201, 201])],
)
def test_a_success_after_a_silent_rollback_is_not_a_result(cover, status, savepoint, statuses):
    @cover
    def pay(request):
        # The ORM also writes in a block without a savepoint.
        with suppress(IntegrityError), transaction.atomic(savepoint=savepoint):
            raise IntegrityError
        return HttpResponse(status=status)

    with patch.dict(connection.settings_dict, ATOMIC_REQUESTS=True):
        first, retry = post(pay), post(pay)
    assert [first.status_code, retry.status_code] == statuses
    assert first.status_code != 500 or first.json()["detail"] == Problem.ROLLED_BACK.detail


def test_the_redirect_of_handler500_is_not_a_result(cover):
    def pay(request):
        return None

    with patch("django_client.handler500", lambda request: HttpResponse(status=302), create=True):
        assert [post(cover(pay), raises=False).status_code for _ in range(2)] == [302, 409]


def test_an_outer_retry_may_follow_only_an_error_without_an_effect(cover):
    def retrying(*errors):
        errors = list(errors)
        pay = cover(lambda request: fail(errors.pop()) if errors else HttpResponse(status=201))

        def view(request):
            with suppress(NoEffect, OSError):
                return pay(request)
            return pay(request)

        return view

    view = retrying(NoEffect())
    assert [(r.status_code, "Idempotent-Replayed" in r) for r in (post(view), post(view))] == [
        (201, False),
        (201, True),
    ]
    with pytest.raises(ImproperlyConfigured, match="move a retry"):
        post(retrying(OSError()), **{"Idempotency-Key": "other"})


class Redirects(MiddlewareMixin):
    def process_exception(self, request, error):
        return HttpResponse(status=302)


def test_a_view_under_asgi_completes_after_its_client_has_disconnected(cover, server):
    started, cancelled = threading.Event(), threading.Event()
    route(cover(lambda request: started.set() or HttpResponse(str(cancelled.wait(PATIENCE)))))

    async def main():
        request = asyncio.create_task(AsyncClient().post("/pay", headers={"Idempotency-Key": "k"}))
        await asyncio.to_thread(started.wait, PATIENCE)
        request.cancel()
        await asyncio.sleep(0)
        cancelled.set()
        with pytest.raises(asyncio.CancelledError):
            await request

    asyncio.run(main())
    assert server.state(*server.redis.keys()) == "completed"


def test_the_middleware_keeps_the_context_of_an_async_view():
    language = ContextVar("language")

    async def view(request):
        language.set("de")
        return HttpResponse()

    async def main():
        await AsyncClient().post("/pay")
        return language.get()

    route(view)
    assert asyncio.run(main()) == "de"

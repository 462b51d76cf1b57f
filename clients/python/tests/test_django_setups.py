"""Orders of decorators, and frameworks on top of Django. Each set-up works, or fails before the work."""

import gzip
from contextlib import suppress
from functools import wraps
from unittest.mock import patch

import django
import pytest
from django.conf import settings

settings.configure(
    SECRET_KEY="test",
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
)
django.setup()

# ruff: noqa: E402
import ninja
from django.contrib.auth.decorators import login_required
from django.core.exceptions import ImproperlyConfigured, PermissionDenied
from django.db import connection, transaction
from django.http import Http404, HttpResponse, HttpResponseForbidden, JsonResponse
from django.middleware.csrf import get_token
from django.test import Client, override_settings
from django.urls import clear_url_caches, path
from django.utils.decorators import method_decorator
from django.views import View
from django.views.decorators.clickjacking import xframe_options_exempt
from django.views.decorators.csrf import csrf_exempt, csrf_protect
from django.views.decorators.gzip import gzip_page
from ninja.decorators import decorate_view
from ninja.pagination import paginate
from rest_framework import decorators, permissions, response, views, viewsets
from support import never

from idemd.django import Policy, Principal, idempotent

urlpatterns = []


@pytest.fixture
def cover(server):
    ada = Principal("", "", "ada")
    return idempotent(
        Policy(
            server.url, namespace="shop", principal=lambda _: ada, scope=lambda _: "acme", logged_only=["request.id"]
        )
    )


def post(view, method="POST", raises=True, **headers):
    urlpatterns[:] = [path("", view) if isinstance(view, tuple) else path("pay", view)]
    clear_url_caches()
    headers = {"Idempotency-Key": "k", "Accept-Encoding": "gzip", **headers}
    return Client(raise_request_exception=raises).generic(method, "/pay", headers=headers)


def own_login(view):
    def wrapper(*args, **kwargs):
        if args[-1].headers.get("Revoked"):
            raise PermissionDenied
        return view(*args, **kwargs)

    return wrapper


def fixed_login(view):
    return lambda request: view(request)


@pytest.mark.parametrize("decorator", [gzip_page, login_required, csrf_protect, own_login, fixed_login])
def test_a_decorator_below_idempotent_is_rejected(cover, decorator):
    with pytest.raises(TypeError, match=r"skip the decorator.*directly above def"):
        cover(decorator(never))

    for name in ("post", "create", "form_valid", "form_invalid"):
        view = cover(type("Pay", (View,), {"post": never, name: method_decorator(decorator)(never)}))
        with pytest.raises(TypeError, match="skip the decorator"):
            post(view.as_view())


def test_a_transaction_may_be_below_and_compression_above_or_inside(cover):
    inner = gzip_page(lambda request: HttpResponse(bytes(999)))
    view = gzip_page(cover(csrf_exempt(transaction.atomic(lambda request: inner(request)))))
    assert [gzip.decompress(post(view).content) for _ in range(2)] == [bytes(999)] * 2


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
    with pytest.raises(TypeError, match="method_decorator"):
        post(Pay.as_view(), "PUT")
    with pytest.raises(TypeError, match="move the work into post"):
        post(cover(type("Pay", (View,), {"dispatch": never})).as_view())


class Out(ninja.Schema):
    id: int


def test_ninja_authorizes_each_request_and_its_serialized_response_is_stored(cover):
    api, runs = ninja.NinjaAPI(auth=lambda request: not request.headers.get("Revoked")), []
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


def test_ninja_stores_only_expected_exceptions(cover):
    api = ninja.NinjaAPI()
    api.add_exception_handler(KeyError, lambda *_: HttpResponse(status=502))

    @api.post("/pay")
    @cover
    def pay(request):
        raise KeyError if request.headers["Idempotency-Key"] == "k" else ninja.errors.HttpError(402, "declined")

    urls = api.urls
    assert [post(urls, **{"Idempotency-Key": key}).status_code for key in "kkll"] == [502, 409, 402, 402]


def test_other_places_in_ninja_are_rejected(cover):
    api = ninja.NinjaAPI()
    with pytest.raises(TypeError, match="Ninja operation"):
        cover(api.post("/above")(lambda request: never()))
    with pytest.raises(TypeError, match="Ninja operation"):
        api.post("/view")(decorate_view(cover)(lambda request: never()))
    hidden = cover(lambda request: never())
    api.post("/pay")(lambda request: hidden(request))
    with pytest.raises(TypeError, match="Ninja did not see"):
        post(api.urls)


def test_rest_framework_stores_the_filtered_response(cover):
    def public(view):
        return wraps(view)(lambda request: response.Response({"id": view(request).data["id"]}, 201))

    view = decorators.api_view(["POST"])(public(cover(lambda request: response.Response({"id": 1, "secret": "x"}))))
    for marker in (None, "true"):
        each = post(view)
        assert (each.status_code, each.json(), each.get("Idempotent-Replayed")) == (201, {"id": 1}, marker)
    assert post(view, **{"Idempotency-Key": ""}).status_code == 400


def filtering_middleware(inner):
    def handle(request):
        result = inner(request)
        if hasattr(result, "data"):
            del result.data["secret"]
            result._is_rendered = False
            result.render()
        return result

    return handle


@override_settings(MIDDLEWARE=[f"{__name__}.filtering_middleware"])
def test_a_middleware_filters_the_data_of_a_replay(cover):
    view = decorators.api_view(["POST"])(cover(lambda request: response.Response({"id": 1, "secret": "x"})))
    assert [post(view).json() for _ in range(2)] == [{"id": 1}] * 2


def test_rest_framework_checks_object_permissions_before_a_replay(cover):
    class IsOwner(permissions.BasePermission):
        def has_object_permission(self, request, view, payment):
            return not request.headers.get("Revoked")

    @cover
    class Opaque(views.APIView):
        permission_classes = (permissions.AllowAny & IsOwner,)

        def put(self, request):
            return response.Response(self.get_object())

    class Payment(Opaque):
        def get_object(self):
            self.check_object_permissions(self.request, 1)
            return 1

    assert [post(Payment.as_view(), "PUT", Revoked=each).status_code for each in ("", "", "1")] == [200, 200, 403]
    with pytest.raises(ImproperlyConfigured, match="define get_object"):
        post(Opaque.as_view(), "PUT")


def test_an_object_permission_can_hide_a_replay_but_a_deleted_object_cannot(cover):
    class Hide(permissions.BasePermission):
        def has_object_permission(self, request, view, payment):
            if request.headers["State"] == "hidden":
                raise Http404
            return True

    @cover
    class Payment(views.APIView):
        permission_classes = (Hide,)

        def get_object(self):
            if self.request.headers["State"] == "deleted":
                raise Http404
            self.check_object_permissions(self.request, 1)

        def put(self, request):
            return response.Response(1)

    states = ("", "hidden", "deleted")
    assert [post(Payment.as_view(), "PUT", State=each).status_code for each in states] == [200, 404, 200]


def test_dispatch_cannot_avoid_the_handler(cover):
    @cover
    class Visible(View):
        post = refund = never

        def dispatch(self, request):
            return self.refund(request) if "Refund" in request.headers else super().dispatch(request)

    @cover
    class Hidden(View):
        def post(self, request):
            return HttpResponse(status=201)

        def dispatch(self, request):
            return HttpResponse() if "Refund" in request.headers else super().dispatch(request)

    with pytest.raises(TypeError, match="would run refund unprotected"):
        post(Visible.as_view(), Refund="1")
    with pytest.raises(TypeError, match="answered POST unprotected"):
        post(Hidden.as_view(), Refund="1")
    assert post(Hidden.as_view()).status_code == 201


@pytest.mark.parametrize("handled", [False, True])
@pytest.mark.parametrize("framework", ["rest", "ninja"])
def test_an_exception_of_an_outer_decorator_stops_a_replay(cover, framework, handled):
    def check(view):
        return wraps(view)(lambda request: (view(request), 1 / int(request.headers["Rights"]))[0])

    def handle(*_):
        return HttpResponse(status=500)

    pay, api = check(cover(lambda request: HttpResponse("secret"))), ninja.NinjaAPI()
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


def test_the_pagination_of_ninja_may_fail_on_a_replay(cover):
    api = ninja.NinjaAPI()
    api.post("/pay", response=list[int])(paginate(cover(lambda request, **_: [1])))
    urls = api.urls
    assert [post(urls).json() for _ in range(2)] == [{"items": [1], "count": 1}] * 2


def test_a_subclass_stays_covered(cover):
    @cover
    class Base(View):
        def post(self, request):
            return HttpResponse(str(connection.in_atomic_block))

    class Skips(Base):
        def dispatch(self, request):
            return View.dispatch(self, request)

    class Login(View):
        def dispatch(self, request):
            return HttpResponse(status=403) if "Revoked" in request.headers else super().dispatch(request)

    before, after = type("Before", (Login, Base), {}), type("After", (Base, Login), {})
    with patch.dict(connection.settings_dict, ATOMIC_REQUESTS=True):
        for each in (Skips, before, after):
            responses = [post(each.as_view(), **{"Idempotency-Key": each.__name__}) for _ in range(2)]
            assert [(r.content, "Idempotent-Replayed" in r) for r in responses] == [(b"True", False), (b"True", True)]
    assert [post(each.as_view(), Revoked="1").status_code for each in (before, after)] == [403, 403]
    with pytest.raises(TypeError, match="move the work into post"):
        post(type("Works", (Base,), {"dispatch": never}).as_view())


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

    urlpatterns[:] = [path("pay", Pay.as_view())]
    clear_url_caches()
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


def test_a_plain_view_that_returns_data_is_rejected(cover, server):
    with pytest.raises(TypeError, match="expected an HttpResponse"):
        post(cover(lambda request: {"id": never()}))
    assert server.redis.dbsize() == 0
    with pytest.raises(TypeError, match="expected an HttpResponse"):
        post(cover(lambda request: request.GET.dict()))


# How a view sets each flag, and how a middleware reads it.
FLAGS = {
    "request.hide": (lambda q, r: setattr(q, "hide", True), lambda q, r: getattr(q, "hide", None) is True),
    "request.fields": (lambda q, r: q.fields["hide"].append("secret"), lambda q, r: q.fields["hide"]),
    "META.my.flag": (lambda q, r: q.META.update({"my.flag": 1}), lambda q, r: "my.flag" in q.META),
    "response._redact": (lambda q, r: setattr(r, "_redact", True), lambda q, r: hasattr(r, "_redact")),
    "header.x-get": (lambda q, r: r.setdefault("X-Get", "1"), lambda q, r: r.get("X-Get")),
    "header.x-pop": (lambda q, r: r.setdefault("X-Pop", "1"), lambda q, r: r.headers.pop("X-Pop", None)),
}


def redacting_middleware(inner):
    def handle(request):
        request.fields = {"hide": []}
        result = inner(request)
        with suppress(Exception if "Careless" in request.headers else ()):
            if FLAGS[request.headers["Flag"]][1](request, result):
                result.content = b"{}"
        return result

    return handle


@pytest.mark.parametrize("flag", FLAGS)
@pytest.mark.parametrize("framework", ["plain", "rest", "ninja"])
@override_settings(MIDDLEWARE=[f"{__name__}.redacting_middleware"])
def test_a_replay_fails_if_a_middleware_reads_a_flag_of_the_view(cover, framework, flag):
    @cover
    def pay(request):
        result = (response.Response if framework == "rest" else JsonResponse)({"secret": 1})
        FLAGS[flag][0](getattr(request, "_request", request), result)
        return result

    api = ninja.NinjaAPI()
    api.post("/pay")(pay)
    view = {"plain": pay, "rest": decorators.api_view(["POST"])(pay), "ninja": api.urls}[framework]
    assert post(view, Flag=flag).content == b"{}"
    with pytest.raises(RuntimeError, match=f"read {flag},.*logged_only"):
        post(view, Flag=flag)
    for replay in (post(view, raises=False, Flag=flag), post(view, Flag=flag, Careless="1")):
        assert (replay.status_code, b"secret" in replay.content) == (500, False)
    unrelated = post(view, Flag="request.hide" if flag != "request.hide" else "request.fields")
    assert (unrelated.json(), "Idemd-Unstored" in unrelated) == ({"secret": 1}, False)


def denying_middleware(inner):
    def handle(request):
        result = inner(request)
        return HttpResponseForbidden() if hasattr(request, "hide") else result

    return handle


@override_settings(MIDDLEWARE=[f"{__name__}.denying_middleware"])
def test_a_replay_fails_if_a_middleware_denies_by_a_flag_of_the_view(cover):
    view = cover(lambda request: setattr(request, "hide", True) or HttpResponse("secret"))
    assert [post(view, raises=False).status_code for _ in range(2)] == [403, 500]


def logging_middleware(inner):
    def handle(request):
        result = inner(request)
        repr([request.user, request.GET, request.POST, request.headers, getattr(request, "id", None), vars(request)])
        repr([dict(request.META), dict(result.items()), result.get("Vary"), getattr(result, "data", None)])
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

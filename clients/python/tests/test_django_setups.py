"""Orders of decorators, and frameworks on top of Django. Each set-up works, or fails before the work."""

import gzip
from functools import wraps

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
from django.db import transaction
from django.http import Http404, HttpResponse
from django.test import Client, override_settings
from django.urls import clear_url_caches, path
from django.utils.decorators import method_decorator
from django.views import View
from django.views.decorators.csrf import csrf_exempt, csrf_protect
from django.views.decorators.gzip import gzip_page
from ninja.decorators import decorate_view
from rest_framework import decorators, permissions, response, views
from support import never

from idemd.django import Policy, Principal, idempotent

urlpatterns = []


@pytest.fixture
def cover(server):
    return idempotent(
        Policy(server.url, namespace="shop", principal=lambda _: Principal("", "", "ada"), scope=lambda _: "acme")
    )


def post(view, method="POST", **headers):
    urlpatterns[:] = [path("", view) if isinstance(view, tuple) else path("pay", view)]
    clear_url_caches()
    return Client().generic(method, "/pay", headers={"Idempotency-Key": "k", "Accept-Encoding": "gzip", **headers})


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

"""A Django project with ATOMIC_REQUESTS on two databases. It serves the README's views.py and the test routes."""

import io
import itertools
from dataclasses import replace
from types import SimpleNamespace

import django
from django.conf import settings

settings.configure(
    SECRET_KEY="test",
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"],
    MIDDLEWARE=[
        "django.middleware.csrf.CsrfViewMiddleware",
        f"{__name__}.Middleware",
        "idemd.django.IdempotencyMiddleware",
    ],
    TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates"}],
    DATABASES={
        alias: {"ENGINE": "django.db.backends.sqlite3", "NAME": f"{alias}.db", "ATOMIC_REQUESTS": True}
        for alias in ("default", "ledger")
    },
)
django.setup()

# ruff: noqa: E402
import views
from django import http
from django.contrib.auth.mixins import LoginRequiredMixin
from django.core.asgi import get_asgi_application
from django.core.wsgi import get_wsgi_application
from django.db import connections, transaction
from django.template import engines
from django.template.response import TemplateResponse
from django.urls import path
from django.utils.deprecation import MiddlewareMixin
from django.views import View
from rest_framework import decorators, permissions, response, viewsets
from shop import charge, find_user

from idemd.django import idempotent

policy = replace(views.policy, replay_headers=["Link"])


class Middleware(MiddlewareMixin):
    def process_request(self, request):
        user = find_user(request.headers.get("Authorization"))
        name = user and user.id
        request.user = SimpleNamespace(pk=name, card_token=name, is_authenticated=bool(name), is_active=bool(name))

    def process_template_response(self, request, response):
        response.context_data = {"secret": "filtered"}
        return response


async def chunks():
    yield b"a"
    yield b"b"


def act(request, kind):
    charge(kind)
    match kind.split("-"):
        case ["stream"]:
            return http.StreamingHttpResponse(chunks())
        case ["file"]:
            return http.FileResponse(io.BytesIO(b"ab"))
        case ["endless" | "events"]:
            content_type = "text/event-stream" if kind == "events" else None
            return http.StreamingHttpResponse(itertools.repeat(b"x" * 999), content_type=content_type)
        case ["upload"]:
            return http.HttpResponse(request.FILES["file"].read())
        case ["template"]:
            return TemplateResponse(request, engines["django"].from_string("{{ secret }}"), {"secret": "leaked"})
        case ["data"]:
            return response.Response(request.data, 201)
        case ["atomic"]:
            return http.HttpResponse(" ".join(each.alias for each in connections.all() if each.in_atomic_block))
        case ["insert", alias, customer]:
            connections[alias].cursor().execute("INSERT INTO payment VALUES (%s)", [int(customer)])
    headers = {"Set-Cookie": "a=1", "Link": "<a>", "Location": "/a", "Idempotent-Replayed": "forged"}
    return http.HttpResponse(request.body, status=201, headers=headers)


@idempotent(policy)
class Payments(LoginRequiredMixin, View):
    get = post = staticmethod(act)


@idempotent(policy)
class RestPayments(viewsets.ViewSet):
    permission_classes = (permissions.IsAuthenticated,)
    create = staticmethod(act)


urlpatterns = [
    path("payments", views.pay),
    path("function/<path:kind>", idempotent(policy)(act)),
    path("class/<kind>", Payments.as_view()),
    path("rest/<kind>", RestPayments.as_view({"post": "create"})),
    path("optional/<kind>", idempotent(replace(policy, key_required=False))(act)),
    path(
        "exempt/<kind>",
        idempotent(policy)(transaction.non_atomic_requests("ledger")(lambda request, kind: act(request, kind))),
    ),
    path("enclosed/<kind>", decorators.api_view(["POST"])(idempotent(policy)(act))),
]
app, asgi = get_wsgi_application(), get_asgi_application()

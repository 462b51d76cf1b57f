"""The shop with plain Django views, under ASGI."""

import json
from functools import wraps

import django_project
import shop

django_project.configure("__main__.login", "__main__.ErrorMiddleware")

# ruff: noqa: E402
from django import forms
from django.contrib.auth.models import User
from django.core.asgi import get_asgi_application
from django.core.exceptions import BadRequest, PermissionDenied
from django.http import Http404, JsonResponse
from django.urls import path
from django.utils.deprecation import MiddlewareMixin
from django.views.decorators.http import require_POST

from idemd.django import operation_key


class HttpError(Exception):
    """Django has its own errors only for 400, 403 and 404."""

    def __init__(self, status):
        self.status = status


class PaymentForm(forms.Form):
    card = forms.CharField()
    cents = forms.IntegerField(min_value=1)


class ErrorMiddleware(MiddlewareMixin):
    def process_exception(self, request, error):
        match error:
            case shop.CardDeclined():
                return JsonResponse(error.body(), status=402)
            case ConnectionRefusedError():
                return JsonResponse({"error": "The provider is unavailable."}, status=503)
            case HttpError():
                return JsonResponse({"error": error.status}, status=error.status)


def error_view(status):
    return lambda request, exception=None: JsonResponse({"error": status}, status=status)


def login(get_response):
    def middleware(request):
        if not (name := shop.bearer(request)):
            return error_view(401)(request)
        request.user = User(username=name)
        return get_response(request)

    return middleware


def payer_required(view):
    @wraps(view)
    def wrapper(request):
        if request.headers.get("X-Role") == "viewer":
            raise PermissionDenied
        return view(request)

    return wrapper


def in_english(view):
    @wraps(view)
    def wrapper(request):
        if (response := view(request)) is not None:
            response["Content-Language"] = "en"
        return response

    return wrapper


@in_english
def pay(request):
    try:
        form = PaymentForm(json.loads(request.body))
    except ValueError as error:
        raise BadRequest from error
    if not form.is_valid():
        return JsonResponse(form.errors, status=400)
    derived = operation_key(request).derive("bank") if shop.IDEMD_URL else ""
    reply = shop.ask_provider(request, "/charges", id=derived, user=request.user.username, **form.cleaned_data)
    match reply["answer"]:
        case "approve":
            request.order_id = charge = reply["charge"]
            response = JsonResponse({"charge": charge, "cents": form.cleaned_data["cents"]}, status=201)
            response["Location"] = f"/payments/{charge}"
            response.set_cookie("receipt", charge)
            return response
        case "decline":
            raise shop.CardDeclined(reply["charge"])
        case "fail":
            raise {400: BadRequest, 403: PermissionDenied, 404: Http404}.get(reply["status"], HttpError)(
                reply["status"]
            )
        case "respond":
            return JsonResponse({"charge": reply["charge"]}, status=reply["status"])
        case "crash":
            raise RuntimeError("the shop has a bug")


decorators = django_project.decorators(lambda body, status: JsonResponse(body, status=status))
urlpatterns = [path(name, require_POST(payer_required(once(pay)))) for name, once in decorators.items()]
handler400, handler403, handler404, handler500 = map(error_view, (400, 403, 404, 500))
shop.serve_asgi(get_asgi_application())

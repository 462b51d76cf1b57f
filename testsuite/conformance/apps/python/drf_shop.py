"""The shop in Django REST framework, with a class-based view, under WSGI."""

from functools import wraps
from io import BytesIO

import django_project
import shop

django_project.configure(REST_FRAMEWORK={"EXCEPTION_HANDLER": "__main__.handle_error", "UNAUTHENTICATED_USER": None})

# ruff: noqa: E402
from django.contrib.auth.models import User
from django.core.wsgi import get_wsgi_application
from django.urls import path
from rest_framework import authentication, exceptions, generics, permissions, serializers, views
from rest_framework.response import Response

from idemd.django import operation_key


class PaymentSerializer(serializers.Serializer):
    card = serializers.CharField(write_only=True)
    cents = serializers.IntegerField(min_value=1)
    charge = serializers.CharField(read_only=True)


class BearerAuthentication(authentication.BaseAuthentication):
    def authenticate(self, request):
        name = shop.bearer(request)
        return (User(username=name), None) if name else None

    def authenticate_header(self, request):
        return "Bearer"


class MayPay(permissions.BasePermission):
    def has_permission(self, request, view):
        return request.headers.get("X-Role") != "viewer"


def handle_error(error, context):
    match error:
        case shop.CardDeclined():
            return Response(error.body(), 402)
        case ConnectionRefusedError():
            return Response({"detail": "The provider is unavailable."}, 503)
    return views.exception_handler(error, context)


def in_english(method):
    @wraps(method)
    def wrapper(self, request):
        if (response := method(self, request)) is not None:
            response["Content-Language"] = "en"
        return response

    return wrapper


class Payments(generics.CreateAPIView):
    authentication_classes = (BearerAuthentication,)
    permission_classes = (permissions.IsAuthenticated, MayPay)
    serializer_class = PaymentSerializer

    @in_english
    def create(self, request):
        serializer = self.get_serializer(data=request.data)
        serializer.is_valid(raise_exception=True)
        payment = serializer.validated_data
        derived = operation_key(request).derive("bank") if shop.IDEMD_URL else ""
        reply = shop.ask_provider(request, "/charges", id=derived, user=request.user.username, **payment)
        match reply["answer"]:
            case "approve":
                # A middleware sees only Django's own request.
                request._request.order_id = charge = reply["charge"]
                receipt = self.get_serializer({**payment, "charge": charge})
                response = Response(receipt.data, 201, headers={"Location": f"/payments/{charge}"})
                response.set_cookie("receipt", charge)
                return response
            case "decline":
                raise shop.CardDeclined(reply["charge"])
            case "fail":
                error = exceptions.APIException()
                error.status_code = reply["status"]
                raise error
            case "respond":
                return Response({"charge": reply["charge"]}, reply["status"])
            case "crash":
                raise RuntimeError("the shop has a bug")


def with_length(application):
    """Buffers a chunked body, as the proxy in front of a real service does. REST framework would ignore that body."""

    def buffering(environ, start_response):
        if environ.pop("HTTP_TRANSFER_ENCODING", None):
            body = environ["wsgi.input"].read()
            environ.update({"wsgi.input": BytesIO(body), "CONTENT_LENGTH": str(len(body))})
        return application(environ, start_response)

    return buffering


decorators = django_project.decorators(Response)
urlpatterns = [path(name, once(type(name, (Payments,), {})).as_view()) for name, once in decorators.items()]
handler500 = exceptions.server_error
shop.serve_wsgi(with_length(get_wsgi_application()))

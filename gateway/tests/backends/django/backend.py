"""A backend on Django. ../README.md describes it."""

import os
import time
import uuid
from pathlib import Path

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

STATE = Path(os.environ["STATE"])


def whoami(request):
    scheme, _, name = request.headers.get("Authorization", "").partition(" ")
    if scheme != "Bearer" or (STATE / f"revoked-{name}").exists():
        return HttpResponse(status=401)
    return HttpResponse(headers={"X-Principal": name})


def payments(request):
    with open(STATE / "runs", "a") as runs:
        runs.write(f"{request.headers.get('Idempotency-Operation', '')} {request.body.decode()}\n")
    while not (STATE / request.GET.get("until", ".")).exists():
        time.sleep(0.005)
    response = HttpResponse(
        uuid.uuid4().hex + " " * int(request.GET.get("bytes", 0)),
        status=int(request.GET.get("status", 201)),
        headers={"Content-Type": "text/plain;charset=UTF-8", "Location": "/payments/1", "ETag": '"1"'},
    )
    response.set_cookie("session", "secret")
    return response


settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"])
urlpatterns = [path("whoami", whoami), path("payments", payments)]
application = get_wsgi_application()

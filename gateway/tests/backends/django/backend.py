"""A backend on Django. ../README.md describes it."""

import gzip
import json
import os
import time
import uuid
from pathlib import Path

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse, StreamingHttpResponse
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


def echo(request):
    headers = {name.lower(): value for name, value in request.headers.items()}
    body = request.environ["wsgi.input"].read().hex()
    with open(STATE / "seen", "a") as seen:
        print(json.dumps({"method": request.method, "uri": request.environ["RAW_URI"], "headers": headers, "body": body}), file=seen)
    query = request.GET
    if request.path != "/echo":
        response = HttpResponse(status=int(query["redirect"]))
    else:
        status, accepted, mode = int(query["status"]), headers.get("accept-encoding", ""), query["gzip"]
        zipped = mode == "always" or mode and "gzip" in accepted or mode == "unless-refused" and not accepted
        body = b"x" * int(query["bytes"])
        body = b"" if status == 204 or request.method == "HEAD" else gzip.compress(body) if zipped else body
        response = StreamingHttpResponse([body], status=status) if query["chunked"] == "1" else HttpResponse(body, status=status)
        if zipped:
            response["Content-Encoding"] = "gzip"
    response["Location"] = "/echo?" + request.environ["QUERY_STRING"]
    for index in range(int(query["cookies"])):
        response.set_cookie(f"c{index}", index)
    return response


settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"])
urlpatterns = [path("whoami", whoami), path("payments", payments), path("echo", echo), path("echo/moved", echo)]
application = get_wsgi_application()

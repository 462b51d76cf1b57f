"""Configures Django in the process of the tests."""

import uuid

import django
from django.conf import settings
from django.urls import clear_url_caches, path

MIDDLEWARE = ["idemd.django.IdempotencyMiddleware"]
urlpatterns = []

settings.configure(
    SECRET_KEY="test",
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    MIDDLEWARE=MIDDLEWARE,
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
)
django.setup()


def route(view, name="pay"):
    """Serves a view at /pay or another name, or the URLs of a Ninja API."""
    urlpatterns[:] = [path("", view) if isinstance(view, tuple) else path(name, view)]
    clear_url_caches()


def ninja_api(**options):
    """Older versions of Ninja refuse a second API with the same namespace."""
    from ninja import NinjaAPI

    return NinjaAPI(urls_namespace=uuid.uuid4().hex, **options)

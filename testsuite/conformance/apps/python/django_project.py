"""The settings and the middleware that the shops in Django and in Django REST framework share."""

import django
import shop
from django.conf import settings


def log_request(get_response):
    def middleware(request):
        response = get_response(request)
        shop.log.info("%d bytes, order %s", len(response.content), getattr(request, "order_id", None))
        return response

    return middleware


def check_body(get_response):
    def middleware(request):
        match request.headers.get("X-Peek"):
            case "keep":
                shop.log.info("checked %d bytes", len(request.body))
            case "consume":
                request.read()
        return get_response(request)

    return middleware


def renew_session(get_response):
    def middleware(request):
        response = get_response(request)
        if user := getattr(request, "user", None):
            response.set_cookie("session", user.username)
        return response

    return middleware


def configure(*own_middleware, **options):
    middleware = [
        f"{__name__}.log_request",
        "django.middleware.security.SecurityMiddleware",
        "django.middleware.common.CommonMiddleware",
        f"{__name__}.check_body",
        f"{__name__}.renew_session",
        *own_middleware,
    ]
    if shop.IDEMD_URL:
        middleware.append("idemd.django.IdempotencyMiddleware")
    settings.configure(
        SECRET_KEY="test",
        ALLOWED_HOSTS=["*"],
        ROOT_URLCONF="__main__",
        INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"],
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:", "ATOMIC_REQUESTS": True}},
        MIDDLEWARE=middleware,
        **options,
    )
    if shop.TELEMETRY:
        from opentelemetry.instrumentation.django import DjangoInstrumentor

        shop.start_telemetry()
        DjangoInstrumentor().instrument()
    django.setup()


def decorators(respond):
    """Returns the decorator for each route. `respond(body, status)` builds the resolver's response."""
    from idemd.django import Policy, Principal, idempotent

    if not shop.IDEMD_URL:
        return dict.fromkeys(shop.ROUTES, lambda view: view)
    policy = Policy(
        shop.IDEMD_URL,
        principal=lambda request: Principal("Bearer", "", request.user.username),
        resolve_abandoned=shop.resolver(respond),
        **shop.OPTIONS,
    )
    return {name: idempotent(policy.with_options(**options)) for name, options in shop.ROUTES.items()}

"""The shop in FastAPI."""

import asyncio
from functools import wraps
from typing import Annotated

import shop
from fastapi import APIRouter, Depends, FastAPI, Header, HTTPException, Request, Response
from fastapi.responses import JSONResponse
from fastapi.security import HTTPAuthorizationCredentials, HTTPBearer
from pydantic import BaseModel, PositiveInt

from idemd.fastapi import Policy, Principal, idempotent_route, operation_key

if shop.TELEMETRY:
    shop.start_telemetry()
app = FastAPI()


class Payment(BaseModel):
    card: str
    cents: PositiveInt


class Receipt(BaseModel):
    charge: str
    cents: int


@app.middleware("http")
async def check_body(request: Request, call_next):
    match request.headers.get("X-Peek"):
        case "keep":
            await request.body()
        case "consume":
            async for _ in request.stream():
                pass
    return await call_next(request)


@app.middleware("http")
async def renew_session(request: Request, call_next):
    response = await call_next(request)
    if user := getattr(request.state, "user", None):
        response.set_cookie("session", user)
    return response


@app.middleware("http")
async def log_request(request: Request, call_next):
    response = await call_next(request)
    shop.log.info("%s bytes, order %s", response.headers["content-length"], getattr(request.state, "order_id", None))
    return response


@app.exception_handler(shop.CardDeclined)
def card_declined(request: Request, error: shop.CardDeclined):
    return JSONResponse(error.body(), 402)


@app.exception_handler(ConnectionRefusedError)
async def provider_down(request: Request, error: ConnectionRefusedError):
    return JSONResponse({"detail": "The provider is unavailable."}, 503)


@app.exception_handler(Exception)
async def unexpected(request: Request, error: Exception):
    return JSONResponse({"detail": "Internal error."}, 500)


def login(request: Request, token: Annotated[HTTPAuthorizationCredentials, Depends(HTTPBearer())]):
    request.state.user = token.credentials
    return token.credentials


def may_pay(x_role: Annotated[str | None, Header()] = None):
    if x_role == "viewer":
        raise HTTPException(403)


def in_english(endpoint):
    @wraps(endpoint)
    def wrapper(*, response, **arguments):
        result = endpoint(response=response, **arguments)
        (result if isinstance(result, Response) else response).headers["Content-Language"] = "en"
        return result

    return wrapper


if shop.IDEMD_URL:
    resolve = shop.resolver(JSONResponse)
    policy = Policy(
        shop.IDEMD_URL,
        principal=lambda request: Principal("Bearer", "", request.state.user),
        resolve_abandoned=lambda *arguments: asyncio.to_thread(resolve, *arguments),
        **shop.OPTIONS,
    )


@in_english
def pay(payment: Payment, user: Annotated[str, Depends(login)], request: Request, response: Response):
    derived = operation_key(request).derive("bank") if shop.IDEMD_URL else ""
    reply = shop.ask_provider(request, "/charges", id=derived, user=user, **payment.model_dump())
    match reply["answer"]:
        case "approve":
            request.state.order_id = reply["charge"]
            response.headers["Location"] = f"/payments/{reply['charge']}"
            response.set_cookie("receipt", reply["charge"])
            return {"charge": reply["charge"], "cents": payment.cents, "card": payment.card}
        case "decline":
            raise shop.CardDeclined(reply["charge"])
        case "fail":
            raise HTTPException(reply["status"])
        case "respond":
            return JSONResponse({"charge": reply["charge"]}, reply["status"])
        case "crash":
            raise RuntimeError("the shop has a bug")


for name, options in shop.ROUTES.items():
    router = APIRouter(dependencies=[Depends(login), Depends(may_pay)])
    if shop.IDEMD_URL:
        router.route_class = idempotent_route(policy.with_options(**options))
    router.post(f"/{name}", status_code=201, response_model=Receipt)(pay)
    app.include_router(router)
if shop.TELEMETRY:
    from opentelemetry.instrumentation.fastapi import FastAPIInstrumentor

    FastAPIInstrumentor.instrument_app(app)
shop.serve_asgi(app)

"""The recipe in FastAPI, with PostgreSQL. ../README.md specifies it."""

import json
import os
from contextlib import closing
from http.client import HTTPConnection
from typing import Literal
from urllib.parse import urlsplit

import psycopg
import shop
from fastapi import APIRouter, FastAPI, HTTPException, Request, Response
from pydantic import BaseModel, PositiveInt

from idemd.fastapi import Policy, idempotent_route, operation_key

HOLD = int(os.environ["HOLD_MS"]) / 1000


class Order(BaseModel):
    card: str
    cents: PositiveInt
    bank: Literal["modern", "legacy"]


def call_bank(method, target, body=None, headers=()):
    with closing(HTTPConnection(urlsplit(os.environ["PROVIDER_URL"]).netloc, timeout=HOLD / 3)) as bank:
        bank.request(method, target, body and json.dumps(body).encode(), dict(headers))
        response = bank.getresponse()
        return response.status, json.load(response)


def charge(order_id, order):
    body = {"reference": order_id, "card": order.card, "cents": order.cents}
    if order.bank == "modern":
        status, answer = call_bank("POST", "/charges", body, {"Idempotency-Key": order_id})
    else:
        # This bank takes no key, so only a lookup finds the charge of an earlier attempt.
        status, answer = call_bank("GET", f"/charges?reference={order_id}")
        if status == 404:
            status, answer = call_bank("POST", "/charges", body)
    if status not in (200, 201):
        raise HTTPException(402 if status == 402 else 502)
    return answer["id"]


policy = Policy(
    shop.IDEMD_URL,
    namespace="shop",
    scope="shop",
    principal=shop.bearer,
    repeatable=True,
    hold=HOLD,
)
router = APIRouter(route_class=idempotent_route(policy))


@router.post("/orders", status_code=201)
def create_order(order: Order, request: Request, response: Response):
    order_id = operation_key(request).derive("order")
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as database:
        if row := database.execute("SELECT charge FROM orders WHERE id = %s", [order_id]).fetchone():
            charge_id = row[0]
        else:
            charge_id = charge(order_id, order)
            database.execute(
                "INSERT INTO orders (id, charge, card, cents) VALUES (%s, %s, %s, %s) ON CONFLICT (id) DO NOTHING",
                [order_id, charge_id, order.card, order.cents],
            )
    response.headers["Location"] = f"/orders/{order_id}"
    return {"id": order_id, "charge": charge_id}


app = FastAPI()
app.include_router(router)
shop.serve_asgi(app)

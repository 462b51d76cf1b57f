"""The examples of docs/guides/ask-or-repeat.md, with SQLite and a bank that deduplicates by key."""

import sqlite3
import sys
from contextlib import closing, contextmanager
from functools import partial
from types import SimpleNamespace

import django_client
import pytest
from django.db import connection, models
from django.test import Client, override_settings
from fastapi import Request
from fastapi.testclient import TestClient
from support import example

from idemd import MemoryStore
from idemd.testing import assert_idempotent

PAGE = "docs/guides/ask-or-repeat.md"
HOLD = 120
KEY = {"Idempotency-Key": "k"}
VISA, EMPTY = {"card_token": "visa"}, {"card_token": "empty"}


class Shop:
    """The bank, the store, and one failure that a test has planned."""

    class Declined(Exception):
        pass

    def __init__(self):
        self.store, self.charges, self.fails_at = MemoryStore(), {}, None

    def reach(self, point):
        if point == self.fails_at:
            self.fails_at = None
            raise TimeoutError(point)

    def charge(self, card, cents, *, idempotency_key, timeout, retries):
        if card == "empty":
            raise self.Declined
        self.reach("before the charge")
        assert self.charges.setdefault(idempotency_key, cents) == cents
        self.reach("after the charge")
        return "ch_1"

    def load(self, monkeypatch, code, **names):
        monkeypatch.setitem(sys.modules, "shop", SimpleNamespace(bank=self, **names))
        exec(code.replace('"URL"', "store"), module := {"__name__": "example", "store": self.store})
        return module


class Database:
    def __init__(self, sqlite, shop):
        self._sqlite, self._shop = sqlite, shop

    @contextmanager
    def transaction(self):
        with self._sqlite:
            yield self
        self._shop.reach("after the last commit" if self.column("SELECT * FROM mails") else "after the first commit")

    def column(self, query, *values):
        return [row[0] for row in self._sqlite.execute(query, values)]

    def find_order(self, order_id):
        row = self._sqlite.execute("SELECT cents, charge FROM orders WHERE id = ?", [order_id]).fetchone()
        return row and SimpleNamespace(cents=row[0], charge=row[1])

    def cart_total(self, user_id):
        return sum(self.column("SELECT cents FROM carts"))

    def insert_unpaid_order(self, order_id, cents):
        self._sqlite.execute("INSERT INTO orders VALUES (?, ?, NULL)", [order_id, cents])
        self._shop.reach("before the first commit")
        return self.find_order(order_id)

    def mark_paid(self, order_id, charge):
        update = "UPDATE orders SET charge = ? WHERE id = ? AND charge IS NULL"
        return self._sqlite.execute(update, [charge, order_id]).rowcount

    def empty_cart(self, user_id):
        self._sqlite.execute("DELETE FROM carts")

    def queue_mail(self, order_id):
        self._sqlite.execute("INSERT INTO mails VALUES (?)", [order_id])
        self._shop.reach("before the last commit")


@pytest.fixture
def shop():
    return Shop()


@pytest.fixture
def db(shop):
    with closing(sqlite3.connect(":memory:", check_same_thread=False)) as sqlite:
        sqlite.executescript(
            "CREATE TABLE orders (id PRIMARY KEY, cents, charge); CREATE TABLE mails (order_id);"
            "CREATE TABLE carts (cents); INSERT INTO carts VALUES (500)"
        )
        yield Database(sqlite, shop)


@pytest.fixture
def client(shop, db, monkeypatch):
    def login(request: Request):
        request.state.user_id = 42

    module = shop.load(monkeypatch, example("checkout.py", "URL", page=PAGE), login=login, transaction=db.transaction)
    return TestClient(module["app"], raise_server_exceptions=False)


def run_the_pages_test(shop, client):
    names = {"client": client, "count_charges": lambda: len(shop.charges), "store": shop.store}
    exec(example("test_checkout.py", "", page=PAGE), names)


@pytest.mark.parametrize("moment", ["before", "after"])
@pytest.mark.parametrize("step", ["the first commit", "the charge", "the last commit"])
def test_the_recipe_heals_after_a_failure(shop, db, client, moment, step):
    shop.fails_at = f"{moment} {step}"
    assert [client.post("/checkout", json=VISA, headers=KEY).status_code for _ in range(2)] == [500, 409]
    shop.store.advance(HOLD)
    response = client.post("/checkout", json=VISA, headers=KEY)
    [order_id] = db.column("SELECT id FROM orders WHERE charge = 'ch_1'")
    assert (response.status_code, response.json()) == (201, {"id": order_id, "cents": 500})
    assert (shop.charges, db.column("SELECT * FROM mails"), db.cart_total(42)) == ({order_id: 500}, [order_id], 0)


def test_the_recipe_stores_a_decline_and_passes_the_helper(shop, db, client):
    assert [client.post("/checkout", json=EMPTY, headers=KEY).status_code for _ in range(2)] == [402, 402]
    run_the_pages_test(shop, client)
    assert len(db.column("SELECT * FROM mails")) == 1


class Row(models.Model):
    class Meta:
        abstract = True
        app_label = "shop"


class Cart(Row):
    user_id = models.IntegerField()
    cents = models.IntegerField()


class Order(Row):
    id = models.TextField(primary_key=True)
    cents = models.IntegerField()
    charge = models.TextField(null=True)


class Mail(Row):
    order_id = models.TextField()


def log_in(get_response):
    def middleware(request):
        request.user = SimpleNamespace(pk=42, is_authenticated=True)
        return get_response(request)

    return middleware


@pytest.fixture
def serve_django(shop, monkeypatch):
    def serve(code):
        view = shop.load(monkeypatch, code, Cart=Cart, Mail=Mail, Order=Order)["checkout"]
        django_client.route(view, "checkout")
        return Client(raise_request_exception=False)

    with connection.schema_editor() as editor:
        for model in (Cart, Order, Mail):
            editor.create_model(model)
    Cart.objects.create(user_id=42, cents=500)
    monkeypatch.setitem(connection.settings_dict, "ATOMIC_REQUESTS", True)
    with override_settings(MIDDLEWARE=[f"{__name__}.log_in", *django_client.MIDDLEWARE]):
        yield serve
    with connection.schema_editor() as editor:
        for model in (Cart, Order, Mail):
            editor.delete_model(model)


VIEWS = example("views.py", "URL", page=PAGE)


@pytest.mark.parametrize("point", ["before the charge", "after the charge"])
def test_djangos_unpaid_row_survives_a_failed_charge_and_fixes_the_price(shop, serve_django, point):
    client, shop.fails_at = serve_django(VIEWS), point
    assert client.post("/checkout", data=VISA, headers=KEY).status_code == 500
    order = Order.objects.get(charge=None)
    Cart.objects.update(cents=900)
    shop.store.advance(HOLD)
    assert client.post("/checkout", data=VISA, headers=KEY).json() == {"id": order.id, "cents": 500}
    assert (shop.charges, Order.objects.get().charge) == ({order.id: 500}, "ch_1")
    assert (Mail.objects.count(), Cart.objects.count()) == (1, 0)


def test_django_rolls_the_row_back_without_the_exemption(shop, serve_django):
    client, shop.fails_at = serve_django(VIEWS.replace("@transaction.non_atomic_requests\n", "")), "after the charge"
    assert client.post("/checkout", data=VISA, headers=KEY).status_code == 500
    assert (len(shop.charges), Order.objects.count()) == (1, 0)


def test_djangos_recipe_stores_a_decline_and_passes_the_helper(shop, serve_django):
    client = serve_django(VIEWS)
    assert [client.post("/checkout", data=EMPTY, headers=KEY).status_code for _ in range(2)] == [402, 402]
    send = partial(client.post, "/checkout", VISA)
    assert_idempotent(lambda key: send(headers=key), lambda: len(shop.charges), shop.store)
    assert Mail.objects.count() == 1

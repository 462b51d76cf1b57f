"""The handler of docs/guides/worker.md, in a process that is frozen between calls and killed in one, as on Lambda."""

import json
import signal
import socket
import sqlite3
import subprocess
import sys
import time
from contextlib import closing

import pytest
from support import PATIENCE, example, lose_command

SHOP = """
import json, os, signal, sqlite3, sys, types
URL, database = sys.argv[1], sqlite3.connect(sys.argv[2], isolation_level=None)

class Bank:
    Declined = PermissionError

    def charge(self, card, cents, reference, timeout):
        if card == "empty":
            raise self.Declined
        database.execute("INSERT INTO charges VALUES (?)", [reference])
        if event.get("times_out"):
            os.kill(os.getpid(), signal.SIGKILL)
        return "paid"

    def find_charge(self, reference):
        return database.execute("SELECT * FROM charges WHERE id = ?", [reference]).fetchone() and "paid"

sys.modules["shop"] = types.SimpleNamespace(bank=Bank(), queue=None)
"""
RUNTIME = """
for line in sys.stdin:
    try:
        answer = handler(event := json.loads(line), object())
    except Exception as error:
        answer = type(error).__name__
    print(answer, flush=True)
"""


class Sandbox:
    """Runs only during a call."""

    def __init__(self, url, database):
        # The handler uses the bank of the page's worker.
        code = "".join(example(name, url, page="docs/guides/worker.md") for name in ("worker.py", "handler.py"))
        code = code.replace("confirm_for=5", "confirm_for=0.5")
        command = [sys.executable, "-c", SHOP + code + RUNTIME, url, database]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def invoke(self, order_id, **fields):
        self.process.send_signal(signal.SIGCONT)
        event = {"order_id": order_id, "card_token": "visa", "cents": 5, "created_at": time.time(), **fields}
        print(json.dumps(event), file=self.process.stdin, flush=True)
        answer = self.process.stdout.readline().strip()
        self.process.send_signal(signal.SIGSTOP)
        return answer


@pytest.fixture
def database(tmp_path):
    with closing(sqlite3.connect(tmp_path / "shop.db")) as database:
        database.executescript("CREATE TABLE charges (id)")
        yield database


@pytest.fixture
def start(proxy, database, tmp_path):
    sandboxes = []
    yield lambda: sandboxes.append(Sandbox(proxy.url, tmp_path / "shop.db")) or sandboxes[-1]
    for each in sandboxes:
        each.process.kill()
        each.process.communicate(timeout=PATIENCE)


def charges(database):
    return [order_id for (order_id,) in database.execute("SELECT * FROM charges")]


def test_a_handler_that_times_out_charges_once(server, proxy, start, database):
    first, second = start(), start()
    assert (first.invoke("a", times_out=True), charges(database)) == ("", ["a"])
    assert (second.invoke("a"), proxy.actions) == ("PendingError", ["BEGIN"] * 2)
    server.end_hold("lambda:charge:a")
    assert [second.invoke("a") for _ in range(2)] == ["paid"] * 2
    assert (second.invoke("b", card_token="empty"), charges(database)) == ("declined", ["a"])


def test_connections_break_while_the_process_is_frozen(proxy, start, database):
    sandbox = start()
    assert sandbox.invoke("a") == "paid"
    for connection in proxy.connections.copy():
        connection.shutdown(socket.SHUT_RDWR)
    assert sandbox.invoke("b") == "paid"
    assert charges(database) == ["a", "b"]


@pytest.mark.parametrize("retried_elsewhere", [False, True])
def test_a_result_is_unconfirmed_when_the_process_freezes(server, proxy, start, database, retried_elsewhere):
    sandbox = start()
    proxy.faults["COMPLETE"] = lose_command
    assert sandbox.invoke("a") == "UnconfirmedError"
    server.end_hold("lambda:charge:a")
    proxy.faults.clear()
    if retried_elsewhere:
        assert start().invoke("a") == "paid"
    assert [sandbox.invoke(order_id) for order_id in "ab"] == ["paid"] * 2
    assert charges(database) == ["a", "b"]

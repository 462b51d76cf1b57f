"""The handler of docs/guides/clients.md, in a process that is frozen between calls and killed in one, as on Lambda."""

import json
import signal
import socket
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest
from support import PATIENCE, example, lose_command, lose_reply

SHOP = """
import json, os, signal, sqlite3, sys
URL, database = sys.argv[1], sqlite3.connect(sys.argv[2], isolation_level=None)

def place_order(order_id, cents):
    # The provider deduplicates by the id.
    database.execute("INSERT OR IGNORE INTO charges VALUES (?)", [order_id])
    database.execute("INSERT INTO runs VALUES (?)", [order_id])
    if event.get("times_out"):
        os.kill(os.getpid(), signal.SIGKILL)
    database.execute("INSERT OR IGNORE INTO orders VALUES (?)", [order_id])
    return "paid"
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
        code = example("handler.py", "", page="docs/guides/clients.md")
        code = code.replace("hold=30", "hold=2").replace("settle_for=5", "settle_for=0.5")
        command = [sys.executable, "-c", SHOP + code + RUNTIME, url, database]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def invoke(self, order_id, **fields):
        self.process.send_signal(signal.SIGCONT)
        print(json.dumps({"order_id": order_id, "cents": 5, **fields}), file=self.process.stdin, flush=True)
        answer = self.process.stdout.readline().strip()
        self.process.send_signal(signal.SIGSTOP)
        return answer


@pytest.fixture
def database(tmp_path):
    with closing(sqlite3.connect(tmp_path / "shop.db")) as database:
        database.executescript(
            "CREATE TABLE runs (id); CREATE TABLE charges (id UNIQUE); CREATE TABLE orders (id UNIQUE)"
        )
        yield database


@pytest.fixture
def start(proxy, database, tmp_path):
    sandboxes = []
    yield lambda: sandboxes.append(Sandbox(proxy.url, tmp_path / "shop.db")) or sandboxes[-1]
    for each in sandboxes:
        each.process.kill()
        each.process.communicate(timeout=PATIENCE)


def counts(database):
    return [database.execute(f"SELECT count(*) FROM {name}").fetchone()[0] for name in ("runs", "charges", "orders")]


def outlast_hold(server, order_id):
    key = f"lambda:charge:{order_id}"
    server.abandon(key, server.inspect(key)["fingerprint"])


def test_a_handler_that_times_out_charges_once(server, start, database):
    first, second = start(), start()
    assert (first.invoke("a", times_out=True), counts(database)) == ("", [1, 1, 0])
    outlast_hold(server, "a")
    assert [second.invoke("a") for _ in range(2)] == ["paid"] * 2
    assert counts(database) == [2, 1, 1]


def test_connections_break_while_the_process_is_frozen(proxy, start, database):
    sandbox = start()
    assert sandbox.invoke("a") == "paid"
    for connection in proxy.connections.copy():
        connection.shutdown(socket.SHUT_RDWR)
    assert sandbox.invoke("b") == "paid"
    # A NAT gateway drops a connection silently, so only the next command finds it broken.
    for order_id, fault in [("c", lose_command), ("d", lose_reply)]:
        proxy.once("BEGIN", fault)
        assert sandbox.invoke(order_id) == "paid"
    assert counts(database) == [4, 4, 4]


@pytest.mark.parametrize("retried_elsewhere", [False, True])
def test_a_result_is_unsettled_when_the_process_freezes(server, proxy, start, database, retried_elsewhere):
    sandbox = start()
    proxy.faults["COMPLETE"] = lose_command
    assert sandbox.invoke("a") == "UnsettledError"
    outlast_hold(server, "a")
    proxy.faults.clear()
    if retried_elsewhere:
        assert start().invoke("a") == "paid"
    assert [sandbox.invoke(order_id) for order_id in "ab"] == ["paid"] * 2
    assert counts(database) == [3 if retried_elsewhere else 2, 2, 2]

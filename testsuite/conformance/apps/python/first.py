"""Runs the worker of the package's README as it is printed, with a bank and a queue. ../README.md specifies both."""

import os
import re
import sys
import threading
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlencode, urlsplit

README = Path(__file__).parents[4] / "clients/python/README.md"


class Bank:
    class Declined(Exception):
        pass

    def charge(self, card, cents, *, reference, timeout):
        if card.startswith("slow"):
            timeout /= int(os.environ["TIMEOUT_DIVISOR"])
        status, receipt = self._call("POST", timeout, reference=reference, card=card, cents=cents)
        if status == 402:
            raise self.Declined
        if status != 201:
            raise ConnectionError(f"the bank responded to a charge with {status}")
        return receipt

    def find_charge(self, *, reference):
        status, receipt = self._call("GET", None, reference=reference)
        if status not in (200, 404):
            raise ConnectionError(f"the bank responded to a lookup with {status}")
        return receipt if status == 200 else None

    def _call(self, method, timeout, **query):
        with closing(HTTPConnection(urlsplit(os.environ["BANK_URL"]).netloc, timeout=timeout)) as connection:
            connection.request(method, f"/charges?{urlencode(query)}")
            response = connection.getresponse()
            return response.status, response.read().decode()


class Queue:
    def ack(self, order, receipt):
        say(f"ack {order.id} {receipt}")

    def reject(self, order):
        say(f"reject {order.id}")

    def retry_later(self, order, reason):
        print(repr(reason), file=sys.stderr)
        say(f"retry {order.id}")


def say(line):
    """One write keeps the lines of several threads apart."""
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


sys.modules["shop"] = SimpleNamespace(bank=Bank(), queue=Queue())
code = re.search(r"```python\n(# worker\.py\n.*?)```", README.read_text(), re.DOTALL)[1]
worker = {}
exec(code.replace("redis://127.0.0.1:7379", os.environ["IDEMD_URL"]), worker)

say("ready")
for delivery in sys.stdin:
    order_id, card, cents = delivery.split()
    order = SimpleNamespace(id=order_id, card=card, cents=int(cents))
    threading.Thread(target=worker["handle"], args=[order], daemon=True).start()

"""Runs a worker of the package's README as it is printed, with a provider and a queue. ../README.md specifies them."""

import os
import re
import sys
import threading
import time
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlencode, urlsplit

README = Path(__file__).parents[4] / "clients/python/README.md"
EXAMPLE = os.environ["EXAMPLE"]
TIME_DIVISOR = int(os.environ["TIME_DIVISOR"])
first_seen = {}


class Bank:
    class Declined(Exception):
        pass

    def charge(self, card, cents, *, reference, timeout):
        status, receipt = ask("POST", "/charges", limit(card, timeout), reference=reference, card=card, cents=cents)
        if status == 402:
            raise self.Declined
        if status != 201:
            raise ConnectionError(f"the bank responded to a charge with {status}")
        return receipt

    def find_charge(self, *, reference):
        return search("/charges", reference=reference)


class Provider:
    class RateLimited(Exception):
        pass

    def send(self, to, text, *, timeout):
        status, message_id = ask("POST", "/messages", limit(to, timeout), to=to, text=text)
        if status == 429:
            raise self.RateLimited
        if status != 201:
            raise ConnectionError(f"the provider responded to a message with {status}")
        return message_id

    def find(self, to, text, *, since):
        return search("/messages", to=to, text=text, since_ms=round(1000 * since.timestamp()))


class Queue:
    def ack(self, delivery, receipt):
        say(f"ack {delivery.id} {receipt}")

    def retry_later(self, delivery, error):
        print(repr(error), file=sys.stderr)
        say(f"retry {delivery.id}")

    def dead_letter(self, delivery, error):
        print(repr(error), file=sys.stderr)
        say(f"dead-letter {delivery.id}")


def limit(target, timeout):
    """Returns the timeout for a card or a recipient."""
    return {"slow": None, "late": timeout / TIME_DIVISOR}.get(target, timeout)


def ask(method, path, timeout, **query):
    with closing(HTTPConnection(urlsplit(os.environ["PROVIDER_URL"]).netloc, timeout=timeout)) as connection:
        connection.request(method, f"{path}?{urlencode(query)}")
        response = connection.getresponse()
        return response.status, response.read().decode()


def search(path, **query):
    status, found = ask("GET", path, None, **query)
    if status not in (200, 404):
        raise ConnectionError(f"the provider responded to a search with {status}")
    return found if status == 200 else None


def say(line):
    """One write keeps the lines of several threads apart."""
    os.write(sys.stdout.fileno(), f"{line}\n".encode())


def replace_once(code, old, new):
    assert code.count(old) == 1, f"the printed worker must contain {old} once"
    return code.replace(old, new)


def printed_worker():
    name = "worker.py" if EXAMPLE == "payment" else "sms.py"
    code = re.search(rf"```python\n(# {name}\n.*?)```", README.read_text(), re.DOTALL)[1]
    hold = "" if TIME_DIVISOR == 1 else f", hold={60_000 // TIME_DIVISOR / 1000}"
    code = replace_once(code, '"redis://127.0.0.1:7379"', repr(os.environ["IDEMD_URL"]) + hold)
    if EXAMPLE != "payment":
        code = replace_once(code, "resolve_abandoned=search", f"resolve_abandoned={EXAMPLE}")
    if EXAMPLE in ("lose", "repeat"):
        code = replace_once(code, "created_at=lambda sms: sms.created_at,", "")
    return code


def parse(line):
    """An operation is created when this process first sees it. The server keeps the earlier time of a dead worker."""
    created_at = first_seen.setdefault(line.split()[0], time.time())
    if EXAMPLE == "payment":
        order_id, card, cents = line.split()
        return SimpleNamespace(id=order_id, card_token=card, cents=int(cents), created_at=created_at)
    sms_id, to, text = line.split()
    return SimpleNamespace(id=sms_id, to=to, text=text, created_at=created_at)


sys.modules["shop"] = SimpleNamespace(bank=Bank(), provider=Provider(), queue=Queue())
worker = {"__name__": "worker"}
exec(printed_worker(), worker)

say("ready")
for line in sys.stdin:
    threading.Thread(target=worker["handle"], args=[parse(line)], daemon=True).start()

"""The guides' payment provider. It never deduplicates, so a second charge shows in its ledger.

The ledger is a file in the test's directory, which worker processes share.
"""

import json
import os
import signal
import time
import uuid
from pathlib import Path

from idemd import digest

LEDGER = Path("ledger.jsonl")
OUTAGE = Path("outage")
"""The provider is unreachable while this file exists."""
hooks = {}
"""Each function runs once, at its moment: `before_charge`, `after_charge` or `after_search`."""


class Unreachable(Exception):
    pass


class Mismatch(Exception):
    pass


def new_order(key="17", *, card_token="visa", age_seconds=0):
    return {"id": key, "card_token": card_token, "cents": 500, "created_at": time.time() - age_seconds}


def fingerprint(order):
    return digest([order["card_token"], order["cents"]])


def charge(order):
    if OUTAGE.exists():
        raise Unreachable
    _reach("before_charge")
    result = {"order": order["id"], "charge": str(uuid.uuid4()), "declined": order["card_token"] == "empty"}
    result |= {"card_token": order["card_token"], "cents": order["cents"]}
    with LEDGER.open("a") as ledger:
        ledger.write(json.dumps(result) + "\n")
    _reach("after_charge")
    return result


def find_charge(key):
    if OUTAGE.exists():
        raise Unreachable
    found = charges(key)
    _reach("after_search")
    return found[0] if found else None


def charges(key="17"):
    # The last line is empty, or another worker is still writing it.
    lines = LEDGER.read_text().split("\n")[:-1]
    return [result for result in map(json.loads, lines) if result["order"] == key]


def time_out():
    raise TimeoutError


def _reach(moment):
    if os.environ.get("KILL_AT") == moment:
        os.kill(os.getpid(), signal.SIGKILL)
    if hook := hooks.pop(moment, None):
        hook()

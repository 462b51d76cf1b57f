"""The `shop` module of the README's examples. Its files are in the working directory."""

import datetime
import decimal
import os
import signal
import uuid
from pathlib import Path
from types import SimpleNamespace

Receipt = dict[str, int] | tuple[decimal.Decimal, uuid.UUID, datetime.datetime, bytes]
RICH = (decimal.Decimal("0.10"), uuid.UUID(int=1), datetime.datetime(2030, 1, 2, tzinfo=datetime.UTC), b"\xff")


def charge(order, cents=5):
    with open("charges", "a") as file:
        print(order, file=file)
    return {"cents": cents}


class Bank:
    """Has no idempotency keys. The card selects a failure, or a receipt that is not JSON."""

    class Declined(Exception):
        pass

    def charge(self, card, cents, *, reference, timeout):
        if card == "empty":
            raise self.Declined
        receipt = charge(reference, cents)
        if card == "slow":
            raise TimeoutError
        if card == "killing":
            os.kill(os.getpid(), signal.SIGKILL)
        return {"rich": RICH, "unstorable": object()}.get(card, receipt)

    def find_charge(self, *, reference):
        return "found" if reference in Path("charges").read_text().split() else None


bank, queue = Bank(), None


def count_charges():
    return len(Path("charges").read_text().split())


def find_user(header):
    """Each user's card token is the user's name."""
    return SimpleNamespace(id=header, card_token=header) if header and not Path(f"revoked-{header}").exists() else None


async def verify_token(header):
    return find_user(header)

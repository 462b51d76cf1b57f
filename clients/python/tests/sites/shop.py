"""The `shop` module of the README's examples. Its files are in the working directory."""

import datetime
import decimal
import uuid
from pathlib import Path

Receipt = dict[str, int] | tuple[decimal.Decimal, uuid.UUID, datetime.datetime, bytes]
RICH = (decimal.Decimal("0.10"), uuid.UUID(int=1), datetime.datetime(2030, 1, 2, tzinfo=datetime.UTC), b"\xff")


def charge(order, cents=5):
    with open("charges", "a") as file:
        print(order, file=file)
    return {"cents": cents}


def place_order(order_id, cents):
    """The amount selects a result that is not JSON."""
    name = {7: "rich", 8: "unstorable"}.get(cents, "plain")
    return {"rich": RICH, "unstorable": object()}.get(name, charge(name, cents))


def count_charges():
    return len(Path("charges").read_text().split())


def find_user(header):
    return None if Path(f"revoked-{header}").exists() else header


async def verify_token(header):
    return find_user(header)

"""Pins the deployment of a store. Another deployment can take over an address, and would run every operation again."""

import re
from collections.abc import Callable
from typing import Any

import redis

from ._errors import InvalidError


class ForeignDeploymentError(redis.ConnectionError):
    """The text names the node. redis-py closes the connection."""


class Identity:
    def __init__(self, deployment: str | None) -> None:
        if deployment is not None and not (isinstance(deployment, str) and re.fullmatch("[0-9a-fA-F]{32}", deployment)):
            raise InvalidError(
                f"deployment is {deployment!r}, expected the 32 hexadecimal digits that DEPLOYMENT returns"
            )
        # `setdefault` lets one of several threads win, without a lock that a forked child could inherit.
        self._pinned = {"id": deployment.lower()} if deployment else {}

    def on_connect(self, log_in: Callable[[Any], None] | None, connection: Any, *, pins: bool) -> None:
        """A `redis_connect_func`, so that it also runs when redis-py reconnects.

        A lookup does not pin, because its node may turn out to have another cluster name, or no shards.
        """
        log_in(connection) if log_in else connection.on_connect()
        connection.send_command("DEPLOYMENT", check_health=False)
        try:
            seen = connection.read_response(disable_decoding=True).decode()
        except redis.ResponseError as error:
            # A server that is not idemd has no id, and this error has no code of its own.
            if not str(error).startswith("unknown command"):
                raise
            seen = None
        pinned = self._pinned.setdefault("id", seen) if pins and seen else self._pinned.get("id", seen)
        if seen != pinned:
            found = f"the deployment {seen}" if seen else "a deployment without an id"
            raise ForeignDeploymentError(
                f"{address_of(connection)} belongs to {found}, not to {pinned}; "
                "check the address and the server's data directory, or after a restore, "
                "restart this client with the new deployment id"
            )


def address_of(connection: Any) -> str:
    return address_text(connection.host, connection.port)


def address_text(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"

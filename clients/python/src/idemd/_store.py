"""Sends IDEM commands on redis-py connections.

The store does not use `redis.Redis`, which resends a command after a lost reply. A resent BEGIN would get `pending`
for its own record. `redis.Redis` also does not report whether a failed command was sent.
"""

import os
import socket
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

import redis
from redis.exceptions import MasterDownError, OutOfMemoryError, ReadOnlyError, RedisError, ResponseError

from . import _validate as validate
from ._errors import StoreError
from ._outcomes import Abandoned, Acquired, Begin, Completed, Conflict, Pending

CONNECT_TIMEOUT = 2.0
LOOKUP_TIMEOUT = 1.0


class Store:
    """A server or a cluster. The methods block, send one command, and raise `StoreError`.

    `url` is a redis-py URL, or a list with the URL of each cluster node. `cluster_name` is the nodes' `cluster-name`;
    the store never uses a node with another name. `timeout` limits the wait for a reply.
    `options` are arguments for redis-py's connections, such as `password` or `ssl_ca_certs`.

    Construction opens no connection. Threads and forked processes can share a store.
    """

    def __init__(
        self, url: str | Sequence[str], *, cluster_name: str = "idem", timeout: validate.Duration = 6, **options: Any
    ) -> None:
        if not isinstance(url, Sequence) or not url:
            raise TypeError("expected a URL or a list of URLs; idemd opens its own connections")
        for name in ("ssl_ca_certs", "ssl_certfile", "ssl_keyfile"):
            # redis-py would report a connection error, which callers retry forever.
            if (path := options.get(name)) and not os.access(path, os.R_OK):
                raise ValueError(f"{name}: cannot read the file {path}")
        self.timeout = validate.seconds("timeout", timeout)
        self._cluster_name = cluster_name
        self._is_cluster = not isinstance(url, str)
        self._nodes = [_Node(node, self.timeout, options) for node in ([url] if isinstance(url, str) else url)]
        self._idle: deque[Any] = deque()

    def begin(self, key: bytes, fingerprint: bytes, owner: bytes, ttl_ms: int, hold_ms: int | None = None) -> Begin:
        """Tries to acquire the record. The reply can be `Abandoned` only with `hold_ms`."""
        hold = () if hold_ms is None else ("HOLD", hold_ms)
        match self._send(key, "BEGIN", fingerprint, owner, ttl_ms, *hold):
            case [b"acquired"]:
                return Acquired()
            case [b"completed", bytes(result)]:
                return Completed(result)
            case [b"pending"]:
                return Pending()
            case [b"conflict"]:
                return Conflict()
            case [b"abandoned", bytes(worker), bytes(since_ms)]:
                return Abandoned(worker, datetime.fromtimestamp(int(since_ms) / 1000, UTC))
        raise StoreError("BEGIN got an unknown reply; upgrade the idemd package", reply_lost=True)

    def complete(self, key: bytes, fingerprint: bytes, owner: bytes, result: bytes) -> bool:
        """Returns whether the record holds this result from this owner."""
        return bool(self._send(key, "COMPLETE", fingerprint, owner, result) == 1)

    def abort(self, key: bytes, fingerprint: bytes, owner: bytes) -> bool:
        """Returns whether the server removed this owner's pending record."""
        return bool(self._send(key, "ABORT", fingerprint, owner) == 1)

    def close(self) -> None:
        """Closes the idle connections. A later command connects again."""
        for connection in self._take_idle():
            connection.disconnect()

    def _send(self, key: bytes, action: str, *arguments: bytes | str | int) -> Any:
        try:
            connection = self._connection()
        except (RedisError, OSError) as error:
            raise StoreError(f"{action} was not sent: {error}") from error
        try:
            reply = _request(connection, "IDEM", key, action, *arguments)
        except ResponseError as error:
            demoted = isinstance(error, ReadOnlyError | MasterDownError) or str(error).startswith("NOREPLICAS")
            full = isinstance(error, OutOfMemoryError) or str(error).startswith("MISCONF")
            transient = demoted or full or str(error).startswith("IOERR")
            self._idle.append(connection)
            if demoted:
                self.close()
            raise StoreError(f"the server refused {action}: {error}", transient=transient) from error
        except (redis.AuthenticationError, redis.BusyLoadingError) as error:
            # redis-py counts NOAUTH and LOADING as connection errors, but the command did not run.
            # Only a new connection logs in, or finds another primary.
            connection.disconnect()
            raise StoreError(f"the server refused {action}: {error}") from error
        except (RedisError, OSError) as error:
            # The idle connections lead to the same server, and each would cost another timeout.
            connection.disconnect()
            self.close()
            raise StoreError(f"{action} got no reply: {error}", reply_lost=True) from error
        except BaseException:
            connection.disconnect()
            raise
        self._idle.append(connection)
        return reply

    def _take_idle(self) -> Iterator[Any]:
        with suppress(IndexError):
            while True:
                yield self._idle.pop()

    def _connection(self) -> Any:
        for connection in self._take_idle():
            # A forked child must not read its parent's replies. An idle socket is readable after the server closed it.
            with suppress(RedisError, OSError):
                if connection.pid == os.getpid() and not connection.can_read():
                    return connection
            connection.disconnect()
        return self._connect_to_primary() if self._is_cluster else self._nodes[0].connect()

    def _connect_to_primary(self) -> Any:
        reason = f"no node knows a primary of the cluster {self._cluster_name!r}; check Store(urls, cluster_name=...)"
        nodes = self._nodes
        for index, node in enumerate(nodes):
            try:
                if not (address := node.find_primary(self._cluster_name)):
                    continue
                primary = {"host": address[0].decode(), "port": int(address[1])}
                # A node of another cluster may have taken that address a moment ago.
                if node.find_primary(self._cluster_name, **primary):
                    connection = node.connect(**primary)
                    # The next lookup starts here, so that a frozen node delays only one lookup.
                    self._nodes = nodes[index:] + nodes[:index]
                    return connection
            except (RedisError, OSError) as error:
                reason = str(error)
        raise redis.ConnectionError(f"cannot reach the primary of the cluster: {reason}")


class _Node:
    """The connection settings from one URL."""

    def __init__(self, url: str, timeout: float, options: dict[str, Any]) -> None:
        parsed = redis.connection.parse_url(url)  # type: ignore[no-untyped-call]
        defaults = {"protocol": 2, "socket_connect_timeout": min(timeout, CONNECT_TIMEOUT)}
        self._options = defaults | options | parsed
        self._options["socket_timeout"] = timeout = self._options.get("socket_timeout") or timeout
        self._class = self._options.pop("connection_class", redis.Connection)
        if "path" not in parsed and hasattr(socket, "TCP_USER_TIMEOUT"):
            # The kernel must not deliver a BEGIN after the last ABORT. redis-py sets TCP options only with keepalive.
            self._options["socket_keepalive"] = True
            self._options["socket_keepalive_options"] = {
                **(options.get("socket_keepalive_options") or {}),
                socket.TCP_USER_TIMEOUT: round(timeout * 1000),
            }
        # An unknown option fails here instead of in the first call.
        self._class(**self._options)

    def connect(self, **overrides: Any) -> Any:
        connection = self._class(**self._options | overrides)
        connection.connect()
        return connection

    def find_primary(self, name: str, **address: Any) -> Any:
        connection = self.connect(db=0, socket_timeout=LOOKUP_TIMEOUT, socket_connect_timeout=LOOKUP_TIMEOUT, **address)
        try:
            return _request(connection, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)
        finally:
            connection.disconnect()


def _request(connection: Any, *command: bytes | str | int) -> Any:
    connection.send_command(*command)
    # Results and owners are binary, even with `decode_responses`.
    return connection.read_response(disable_decoding=True)

"""Sends IDEM commands on redis-py connections.

The store does not use `redis.Redis`, which resends a command after a lost reply. A resent BEGIN would get `pending`
for its own record. `redis.Redis` also does not report whether a failed command was sent.
"""

import os
import re
import socket
import ssl
from collections import defaultdict, deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from time import monotonic, time
from typing import Any, NamedTuple

import redis
from redis.exceptions import (
    ClusterDownError,
    MasterDownError,
    MovedError,
    NoPermissionError,
    OutOfMemoryError,
    ReadOnlyError,
    RedisError,
    ResponseError,
)

from . import _validate as validate
from ._errors import InvalidError, StoreError
from ._identity import ForeignDeploymentError, Identity, address_of, address_text
from ._internals import Address, TlsConnection, remap_of, slot_of
from ._lookups import LOOKUP_TIMEOUT, Lookup, Lookups
from ._outages import Outages
from ._outcomes import Abandoned, Acquired, Begin, Completed, Conflict, Pending, Record
from ._router import ClusterClient, Router, client_settings
from ._scan import PAGE_RECORDS, Page, pattern_for, read_page, read_record, time_of

CONNECT_TIMEOUT = 2.0
SERVER_TIMEOUT = 6.0
# A cluster replaces a silent primary after 2 s, so a longer wait for its reply is wasted.
CLUSTER_TIMEOUT = 2.5
FROZEN_PAUSE = 2 * LOOKUP_TIMEOUT
REDIRECTS_MAX = 5
# A relay can forget an idle connection while the process is frozen. A call would then lose its BEGIN, and fail.
BEGIN_SILENCE_MAX = 5.0
# A name, an IPv4 address, or an IPv6 address with an optional zone.
HOST = re.compile(r"[\w.-]+|[0-9a-fA-F:.]+(%[\w.-]+)?")
# A server refuses an option that it does not know with these words. Every BEGIN and IDEMSCAN has NAME for that reason.
UNKNOWN_OPTION = ("syntax error", "wrong number of arguments")


class _Idle(NamedTuple):
    connection: Any
    used_at: float
    """The Unix time of its last command. The monotonic clock stops while a machine is suspended."""


class Store:
    """A server, a cluster or shards. The methods block, send one command, and raise `StoreError`.

    `url` is a redis-py URL, or a list with the URL of each cluster node. `cluster_name` is the nodes' `cluster-name`;
    the store never uses a node with another name.
    `timeout` limits the wait for a reply: 6 s by default for a server, and 2.5 s for a cluster or shards.
    With `shards`, the URLs name some nodes of the shards, and the first URL's login applies to all nodes.
    A `RedisCluster` also means shards. The store copies its addresses, login and TLS options, and never uses it.
    The store uses only nodes with the id `deployment`. Without it, the store pins the id of its first connection.
    `options` are arguments for redis-py's connections, such as `password` or `ssl_ca_certs`. With TLS, each node's
    certificate must have the node's name, unless `ssl_check_hostname` is false.

    Construction opens no connection. Threads and forked processes can share a store.
    """

    def __init__(
        self,
        url: str | Sequence[str] | ClusterClient,
        *,
        shards: bool = False,
        cluster_name: str = "idem",
        deployment: str | None = None,
        timeout: validate.Duration | None = None,
        **options: Any,
    ) -> None:
        remap = None
        if isinstance(url, ClusterClient):
            shards, settings, remap = True, client_settings(url), remap_of(url)
        elif isinstance(url, Sequence) and url:
            settings = [_parse(each, index) for index, each in enumerate([url] if isinstance(url, str) else url)]
        else:
            raise InvalidError("expected a URL, a list of URLs or a RedisCluster; idemd opens its own connections")
        for each in settings:
            _check_tls_files(options | each)
        self._cluster_name = cluster_name
        self.is_cluster = shards or not isinstance(url, str)
        default_timeout = CLUSTER_TIMEOUT if self.is_cluster else SERVER_TIMEOUT
        self.timeout = validate.seconds("timeout", default_timeout if timeout is None else timeout)
        self._lookups = Lookups(self.timeout)
        identity = Identity(deployment)
        self._nodes = [_Node(each, self.timeout, options, identity) for each in settings]
        seeds = [(each.get("host", "localhost"), each.get("port", 6379)) for each in settings]
        self._router = Router(seeds, self._nodes[0].lookup_options(), remap, self._lookups) if shards else None
        # Without shards, the only address is None.
        self._idle: defaultdict[Address | None, deque[_Idle]] = defaultdict(deque)
        self._frozen_until: dict[Address, float] = {}
        self._seeds_text = ", ".join(address_text(*each) for each in seeds)
        self._outages = Outages()

    def begin(
        self,
        key: bytes,
        fingerprint: bytes,
        owner: bytes,
        ttl_ms: int,
        hold_ms: int | None = None,
        retryable: bool = False,
        fence: bool = False,
        keep: bool = False,
        age_ms: int | None = None,
        repeat_ms: int | None = None,
        sliding: bool = False,
        name: bytes = b"",
        note: bytes = b"",
    ) -> Begin:
        """Tries to acquire the record. The reply can be `Abandoned` only with `hold_ms`.

        With `retryable`, the owner of a pending record gets `Acquired` again. With `fence`, that reply has a token.
        With `keep`, which needs `hold_ms`, the record does not expire while it is pending.
        `age_ms` needs `keep`. With it, the server does not grant an operation that it may have forgotten.
        `repeat_ms` needs `keep`. It acquires an abandoned record while the operation is younger. Never abort that one.
        `sliding` needs `keep`. The pending record then expires after seven days or `ttl_ms` without a further BEGIN.
        `name` and `note` describe the record while it is pending, and have at most 256 bytes together.
        """
        options: list[bytes | str | int] = [] if hold_ms is None else ["HOLD", hold_ms]
        if keep:
            options.append("KEEP")
        if sliding:
            options.append("SLIDING")
        if age_ms is not None:
            options += ["AGE", age_ms]
        if repeat_ms is not None:
            options += ["REPEAT", repeat_ms]
        if retryable:
            options.append("RETRYABLE")
        if fence:
            options.append("FENCE")
        options += ["NAME", name]
        if note:
            options += ["NOTE", note]
        # A later server may add elements to the end of each reply.
        match self._send(key, "BEGIN", fingerprint, owner, ttl_ms, *options):
            case [b"acquired", *_] if not fence:
                return Acquired()
            case [b"acquired", bytes(token), *_]:
                return Acquired(int(token))
            case [b"completed", bytes(result), *_]:
                return Completed(result)
            case [b"pending", *_]:
                return Pending()
            case [b"conflict", *_]:
                return Conflict()
            case [b"abandoned", bytes(worker), bytes(since_ms), *_]:
                return Abandoned(worker, time_of(int(since_ms)))
        raise StoreError("BEGIN got an unknown reply; upgrade the idemd package", reply_lost=True)

    def complete(self, key: bytes, fingerprint: bytes, owner: bytes, result: bytes) -> bool:
        """Returns whether the record holds this result from this owner."""
        return bool(self._send(key, "COMPLETE", fingerprint, owner, result) == 1)

    def abort(self, key: bytes, fingerprint: bytes, owner: bytes) -> bool:
        """Returns whether the server freed the key of this owner's pending record."""
        return bool(self._send(key, "ABORT", fingerprint, owner) == 1)

    def extend(self, key: bytes, fingerprint: bytes, owner: bytes, hold_ms: int) -> bool:
        """Returns whether this owner now holds its pending record for at least `hold_ms`."""
        return bool(self._send(key, "EXTEND", fingerprint, owner, "HOLD", hold_ms) == 1)

    def inspect(self, key: bytes) -> Record | None:
        """Reads the record without claiming it. Returns `None` if the key has no record."""
        reply = self._send(key, "INSPECT")
        return None if reply is None else read_record(reply)

    def shards(self) -> list[int]:
        """Returns a number for each shard, which stays valid after a failover. A server or a cluster is one shard."""
        if self._router:
            return self._router.shards()
        # A former primary still answers IDEMSCAN, so a scan begins with a new search for the primary.
        self._close(None)
        return [0]

    def scan(self, shard: int, cursor: bytes, prefix: bytes, name: bytes) -> Page:
        """Lists some abandoned operations with this prefix and name. A scan begins and ends with the cursor `b"0"`."""
        options = "MATCH", pattern_for(prefix), "NAME", name, "COUNT", PAGE_RECORDS, "ABANDONED"
        return read_page(self._send_to(shard, "IDEMSCAN", ("IDEMSCAN", cursor, *options)))

    def close(self) -> None:
        """Closes the idle connections. A later command connects again."""
        for address in list(self._idle):
            self._close(address)

    def _close(self, address: Address | None) -> None:
        while idle := self._take_idle(address):
            idle.connection.disconnect()

    def _suspect(self, address: Address | None, redirected: bool = False) -> None:
        """Makes the node's next command search for the primary."""
        self._close(address)
        if self._router and address:
            self._router.suspect(address, redirected)
        else:
            # A primary that is cut off still names itself, so the next search starts at another node.
            nodes = self._nodes
            self._nodes = [*nodes[1:], nodes[0]]

    def _send(self, key: bytes, action: str, *arguments: bytes | str | int) -> Any:
        return self._send_to(slot_of(key) if self._router else 0, action, ("IDEM", key, action, *arguments))

    def _send_to(self, slot: int, action: str, command: Sequence[bytes | str | int]) -> Any:
        """Follows MOVED among shards. A node that replies MOVED has not run the command."""
        redirects_left = REDIRECTS_MAX if self._router else 0
        while True:
            address = connection = None
            try:
                try:
                    address = self._router.owner(slot) if self._router else None
                    connection = self._connection(address, for_begin=action == "BEGIN")
                except StoreError as error:
                    raise StoreError(f"{action} was not sent: {error}", unavailable=error.unavailable) from error
                reply = self._send_once(address, connection, action, command)
            except StoreError as error:
                if redirects_left and _is_redirect(error.__cause__):
                    redirects_left -= 1
                    continue
                self._outages.note_failure(action, address, self._describe(address, connection), error)
                raise
            self._outages.note_answer(action, address)
            return reply

    def _describe(self, address: Address | None, connection: Any) -> str:
        """Returns the address of the node that has failed, or of all configured nodes if none was found."""
        if connection:
            return address_of(connection)
        return address_text(*address) if address else self._seeds_text

    def _send_once(
        self, address: Address | None, connection: Any, action: str, command: Sequence[bytes | str | int]
    ) -> Any:
        idle = _Idle(connection, time())
        try:
            reply = _request(connection, *command)
        except ResponseError as error:
            # redis-py removes the error code from the text if it has a class for that code.
            code, moved = str(error).partition(" ")[0], _is_redirect(error)
            demoted = isinstance(error, ReadOnlyError | ClusterDownError) or code in ("NOREPLICAS", "CLUSTERDOWN")
            unavailable = demoted or moved or code == "MISCONF"
            transient = unavailable or isinstance(error, OutOfMemoryError | MasterDownError) or code == "IOERR"
            self._idle[address].append(idle)
            if demoted or moved or isinstance(error, MasterDownError):
                self._suspect(address, moved)
            message = f"the server refused {action}: {str(error).rstrip('.')}{self._advice(action, error)}"
            raise StoreError(message, transient=transient, unavailable=unavailable) from error
        except (redis.AuthenticationError, redis.BusyLoadingError) as error:
            # redis-py counts NOAUTH and LOADING as connection errors, but the command did not run.
            # Only a new connection logs in, or finds another primary.
            connection.disconnect()
            self._suspect(address)
            message = f"the server refused {action}: {address_of(connection)}: {error}"
            raise StoreError(message, unavailable=isinstance(error, redis.BusyLoadingError)) from error
        except (RedisError, OSError) as error:
            # The idle connections lead to the same server, and each would cost another timeout.
            connection.disconnect()
            self._suspect(address)
            if address and isinstance(error, redis.TimeoutError):
                self._frozen_until[address] = monotonic() + FROZEN_PAUSE
            message = f"{action} got no reply: {address_of(connection)}: {error}"
            raise StoreError(message, reply_lost=True, unavailable=True) from error
        except BaseException:
            connection.disconnect()
            raise
        self._idle[address].append(idle)
        return reply

    def _advice(self, action: str, error: ResponseError) -> str:
        if action in ("BEGIN", "IDEMSCAN") and str(error).startswith(UNKNOWN_OPTION):
            return "; the server is older than this library; upgrade the idemd servers first"
        if _is_redirect(error) and not self._router:
            return " (MOVED); for shards, pass shards=True to Store"
        if isinstance(error, ReadOnlyError) and not self.is_cluster:
            return "; use the primary's address, or for a pair or a cluster, a list of its nodes"
        if isinstance(error, NoPermissionError) and action == "IDEMSCAN":
            return "; give the user +idemscan"
        if isinstance(error, NoPermissionError):
            return "; give the user +idem and a key pattern that matches the prefix (for HTTP, idem:http: by default)"
        return ""

    def _take_idle(self, address: Address | None) -> _Idle | None:
        try:
            return self._idle[address].pop()
        except IndexError:
            return None

    def _connection(self, address: Address | None, *, for_begin: bool) -> Any:
        while idle := self._take_idle(address):
            connection = idle.connection
            may_be_forgotten = for_begin and abs(time() - idle.used_at) > BEGIN_SILENCE_MAX
            # A forked child must not read its parent's replies. An idle socket is readable after the server closed it.
            with suppress(RedisError, OSError):
                if not may_be_forgotten and connection.pid == os.getpid() and not connection.can_read():
                    return connection
            connection.disconnect()
        if address:
            return self._connect_to_shard(address)
        return self._connect_to_primary() if self.is_cluster else self._nodes[0].connect()

    def _connect_to_shard(self, address: Address) -> Any:
        """After a timeout, only a lookup waits for the node. The callers stay free for its successor."""
        host, port = address
        try:
            if monotonic() < self._frozen_until.get(address, 0):
                self._lookups.start(Lookup(("frozen", address), partial(self._probe, address)))
                raise StoreError(f"{host}:{port}: the node has timed out", unavailable=True)
            return self._nodes[0].connect(host=host, port=port)
        except StoreError as error:
            self._suspect(address)
            if isinstance(error.__cause__, redis.TimeoutError):
                self._frozen_until[address] = monotonic() + FROZEN_PAUSE
            raise

    def _probe(self, address: Address) -> None:
        try:
            self._nodes[0].connect_for_lookup(host=address[0], port=address[1]).disconnect()
        except StoreError as error:
            if isinstance(error.__cause__, redis.TimeoutError):
                self._frozen_until[address] = monotonic() + FROZEN_PAUSE
                return
        self._frozen_until.pop(address, None)

    def _connect_to_primary(self) -> Any:
        def ask(node: _Node) -> Lookup:
            primary = node.find_primary(self._cluster_name)
            return Lookup((node, *primary.values()), partial(confirm, node, primary))

        def confirm(node: _Node, primary: dict[str, Any]) -> Callable[[], Any]:
            # The named node may be paused, or a node of another cluster may have taken its address a moment ago.
            node.find_primary(self._cluster_name, **primary)
            return partial(node.connect, **primary)

        try:
            return self._lookups.search([Lookup(node, partial(ask, node)) for node in self._nodes])()
        except StoreError as error:
            message = f"cannot reach the primary: {error}"
            raise StoreError(message, unavailable=error.unavailable) from None


class _Node:
    """The connection settings from one URL."""

    def __init__(self, parsed: dict[str, Any], timeout: float, options: dict[str, Any], identity: Identity) -> None:
        defaults: dict[str, Any] = {"protocol": 2, "socket_connect_timeout": min(timeout, CONNECT_TIMEOUT)}
        self._options = defaults | options | parsed
        self._options["socket_timeout"] = timeout = self._options.get("socket_timeout") or timeout
        self._class = self._options.pop("connection_class", redis.Connection)
        if issubclass(self._class, redis.SSLConnection):
            # By default, redis-py 5 takes any certificate of the CA for the server's, even that of an application.
            verifies = self._options.get("ssl_cert_reqs", "required") not in (None, "none", ssl.CERT_NONE)
            self._options.setdefault("ssl_check_hostname", verifies)
        if self._class is redis.SSLConnection:
            self._class = TlsConnection
        on_connect = partial(identity.on_connect, self._options.get("redis_connect_func"))
        self._options["redis_connect_func"] = partial(on_connect, pins=True)
        self._lookup: dict[str, Any] = {
            "socket_timeout": LOOKUP_TIMEOUT,
            "socket_connect_timeout": LOOKUP_TIMEOUT,
            "redis_connect_func": partial(on_connect, pins=False),
        }
        if hasattr(socket, "TCP_USER_TIMEOUT"):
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
        with _naming_errors(connection):
            connection.connect()
        return connection

    def connect_for_lookup(self, **address: Any) -> Any:
        return self.connect(db=0, **self._lookup, **address)

    def lookup_options(self) -> dict[str, Any]:
        options = {name: value for name, value in self._options.items() if name not in ("host", "port", "retry")}
        return options | self._lookup | {"connection_class": self._class}

    def find_primary(self, name: str, **address: Any) -> dict[str, Any]:
        connection = self.connect_for_lookup(**address)
        try:
            with _naming_errors(connection):
                if primary := _request(connection, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", name):
                    return {"host": primary[0].decode(), "port": int(primary[1])}
                advice = "unless a failover is running or a pair lacks its replica, check cluster_name"
                raise redis.ConnectionError(f"the node knows no primary of {name!r}; {advice}")
        finally:
            connection.disconnect()


def _parse(url: str, index: int) -> dict[str, Any]:
    """No error quotes the URL, or has the parser's error as its context: any part can belong to a password."""
    if re.search(r"://[^/?#]*[/?#].*@", url, re.DOTALL):
        raise InvalidError(f"store URL {index + 1} has an @ after its host; percent-encode the password")
    with suppress(ValueError, TypeError, RedisError):
        parsed = dict(redis.connection.parse_url(url))  # type: ignore[no-untyped-call]
        # Later errors would quote an unknown option and the host, and a misplaced password can end up in both.
        options = dict(parsed)
        connection_class = options.pop("connection_class", redis.Connection)
        connection_class(**options)
        if "path" not in parsed and HOST.fullmatch(parsed.get("host", "localhost")):
            return parsed
    raise InvalidError(
        f"store URL {index + 1} is not redis[s]://user:password@host:port, or has an invalid option; "
        "percent-encode the password"
    )


def _check_tls_files(options: dict[str, Any]) -> None:
    """redis-py would report a connection error, which callers retry forever.

    OpenSSL opens these files itself, for each connection. It skips the byte order marks of UTF-8, but reads no UTF-16.
    """
    for name in ("ssl_ca_certs", "ssl_certfile", "ssl_keyfile"):
        if not (path := options.get(name)):
            continue
        if not (os.path.isfile(path) and os.access(path, os.R_OK)):
            raise InvalidError(f"{name}: cannot read the file {path}")
        with open(path, "rb") as file:
            if b"-----BEGIN " not in file.read():
                raise InvalidError(f"{name}: the file {path} has no PEM section; save it as PEM in UTF-8")


def _is_redirect(error: BaseException | None) -> bool:
    # redis-py 5 has no class for MOVED on a plain connection.
    return isinstance(error, MovedError) or (isinstance(error, ResponseError) and str(error).startswith("MOVED "))


@contextmanager
def _naming_errors(connection: Any) -> Iterator[None]:
    try:
        yield
    except ForeignDeploymentError as error:
        raise StoreError(str(error), unavailable=True) from error
    except (RedisError, OSError) as error:
        denied = isinstance(error, redis.AuthenticationError | NoPermissionError)
        message = f"{address_of(connection)}: {error}"
        # redis-py ignores the reply to its CLIENT SETINFO, and then sees only the closed connection.
        if re.search("requires TLS|closed by server|reset by peer|Broken pipe", message) and not isinstance(
            connection, redis.SSLConnection
        ):
            message = f"{message.rstrip('.')}; for a TLS port, use rediss://"
        raise StoreError(message, unavailable=not denied) from error


def _request(connection: Any, *command: bytes | str | int) -> Any:
    # `send_command` takes several times as long to build these bytes.
    words = [str(each).encode() if isinstance(each, (str, int)) else each for each in command]
    packed = b"".join([b"$%d\r\n%b\r\n" % (len(each), each) for each in words])
    connection.send_packed_command([b"*%d\r\n%b" % (len(words), packed)])
    # Results and owners are binary, even with `decode_responses`.
    return connection.read_response(disable_decoding=True)

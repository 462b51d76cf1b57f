"""Finds the primary for a key among shards. redis-py reads the slot map and routes, but it sends no IDEM command.

`RedisCluster` resends commands, so its errors do not show whether a BEGIN ran. The store therefore sends on its own
connections to each primary.
"""

import os
import threading
from collections.abc import Sequence
from enum import IntEnum
from functools import partial
from random import random
from time import monotonic
from typing import Any

import redis
import redis.asyncio
from redis.exceptions import NoPermissionError, RedisClusterException

from ._errors import StoreError
from ._identity import ForeignDeploymentError
from ._internals import Address, Remap, SlotMap, seeds_of
from ._lookups import Lookup, Lookups

# While a shard is down, its calls cause at most one lookup in this time.
LOOKUP_PAUSE = 0.1

# `isinstance` does not accept the alias of a `type` statement.
ClusterClient = redis.RedisCluster | redis.asyncio.RedisCluster


class _Rank(IntEnum):
    """A lookup asks the nodes in this order. A primary that is cut off still names itself, so it comes last."""

    REDIRECTED = 0
    KNOWN = 1
    SEED = 2
    FAILED = 3


class Router:
    """`options` are arguments for a redis-py connection pool. `remap` is the `address_remap` of `RedisCluster`."""

    def __init__(
        self,
        seeds: Sequence[Address],
        options: dict[str, Any],
        remap: Remap,
        lookups: Lookups,
    ) -> None:
        self._seeds, self._options, self._remap, self._lookups = seeds, options, remap, lookups
        self._map: SlotMap | None = None
        self._error = StoreError("no lookup has ended")
        self._suspects: dict[Address, _Rank] = {}
        self._pause_end = 0.0
        self._locks: dict[int, threading.Lock] = {}

    def owner(self, slot: int) -> Address:
        """Only a slot of a suspect node waits for a lookup, so a dead shard does not delay the other shards."""
        if self._needs_lookup(slot):
            with self._lock():
                if self._needs_lookup(slot):
                    self._look_up()
        return self._known_map().primary(slot)

    def shards(self) -> list[int]:
        """Returns one slot of each shard. It reads the map again, because no MOVED tells a scan of a new shard."""
        with self._lock():
            self._look_up()
        return self._known_map().shards()

    def suspect(self, address: Address, redirected: bool) -> None:
        self._suspects[address] = _Rank.REDIRECTED if redirected else _Rank.FAILED

    def _lock(self) -> threading.Lock:
        # A forked child may have inherited a held lock.
        return self._locks.setdefault(os.getpid(), threading.Lock())

    def _known_map(self) -> SlotMap:
        if not self._map:
            raise StoreError(f"no node has sent a slot map: {self._error}", unavailable=self._error.unavailable)
        return self._map

    def _needs_lookup(self, slot: int) -> bool:
        rank = self._suspects.get(self._map.primary(slot)) if self._map else _Rank.FAILED
        return rank is _Rank.REDIRECTED or (rank is _Rank.FAILED and monotonic() >= self._pause_end)

    def _look_up(self) -> None:
        known = self._map.addresses() if self._map else []
        ranks = dict.fromkeys(self._seeds, _Rank.SEED) | dict.fromkeys(known, _Rank.KNOWN) | self._suspects
        # The order within a rank is random, because a node's map can stay stale.
        addresses = sorted(ranks, key=lambda address: ranks[address] + random())
        try:
            self._map = self._lookups.search([Lookup(each, partial(self._read_map, *each)) for each in addresses])
        except StoreError as error:
            self._error = error
        self._suspects, self._pause_end = {}, monotonic() + LOOKUP_PAUSE

    def _read_map(self, host: str, port: int) -> SlotMap:
        try:
            return SlotMap((host, port), self._remap, self._options)
        except (RedisClusterException, redis.RedisError, OSError) as error:
            # redis-py reports every error reply, even NOPERM, as "Cluster mode is not enabled".
            cause = error.__cause__ or error
            cause = cause.__context__ if isinstance(cause.__context__, redis.ResponseError) else cause
            denied = isinstance(cause, redis.AuthenticationError | NoPermissionError)
            # Redis gives this refusal no code, and its text is fixed. redis-py 5 asks INFO instead.
            unsharded = any(text in str(cause) for text in ("cluster support disabled", "Cluster mode is not enabled"))
            advice = "; without shards, remove shards=True" if unsharded else ""
            message = str(cause) if isinstance(cause, ForeignDeploymentError) else f"{host}:{port}: {cause}{advice}"
            raise StoreError(message, unavailable=not (denied or unsharded)) from None


def client_settings(client: Any) -> list[dict[str, Any]]:
    """Returns the address, login and TLS options of each node that a `RedisCluster` knows."""
    given = client.get_connection_kwargs()
    login = ("username", "password", "credential_provider", "client_name")
    options = {name: given[name] for name in login if given.get(name)}
    tls_classes = redis.SSLConnection, redis.asyncio.SSLConnection
    if given.get("ssl") or issubclass(given.get("connection_class", object), tls_classes):
        options |= {name: value for name, value in given.items() if name.startswith("ssl_")}
        options["connection_class"] = redis.SSLConnection
        if redis.VERSION < (6,):
            # This version fills in False, so the value is not the application's choice.
            options.pop("ssl_check_hostname", None)
    return [options | {"host": host, "port": port} for host, port in seeds_of(client)]

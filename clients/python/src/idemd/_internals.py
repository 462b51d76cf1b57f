"""Every use of redis-py beyond its documented API. `check oldest` and `check newest` test redis-py 5.0.1 to 8.

* redis-py has no option for the name that a certificate must match. Without the override, a client cannot use TLS
  with a node that announces an absolute name.
* Only `NodesManager` reads a slot map without also sending commands, and only it has all settings of a `RedisCluster`.
"""

from collections.abc import Callable
from typing import Any

import redis
from redis.cluster import ClusterNode, NodesManager
from redis.crc import key_slot

type Address = tuple[str, int]
type Remap = Callable[[Address], Address] | None


class _TcpConnection(redis.Connection):
    def _connect(self) -> Any:
        sock = super()._connect()  # type: ignore[no-untyped-call]
        # DNS needs the trailing dot of an absolute name, but no certificate has that dot.
        self.host = self.host.removesuffix(".")
        return sock


class TlsConnection(redis.SSLConnection, _TcpConnection):
    """`SSLConnection` gets its socket from `_TcpConnection`, and then checks the certificate against `host`."""

    def _connect(self) -> Any:
        host = self.host
        try:
            return super()._connect()  # type: ignore[no-untyped-call]
        finally:
            self.host = host


class SlotMap:
    """The map that one node has sent. Construction raises redis-py's errors."""

    def __init__(self, address: Address, remap: Remap, options: dict[str, Any]) -> None:
        node = ClusterNode(*address)  # type: ignore[no-untyped-call]
        try:
            self._nodes = NodesManager(
                [node], from_url=True, require_full_coverage=True, address_remap=remap, **options
            )
        finally:
            if node.redis_connection:
                node.redis_connection.connection_pool.disconnect()

    def primary(self, slot: int) -> Address:
        # `get_node_from_slot` takes a lock, which a forked child may have inherited.
        node = self._nodes.slots_cache[slot][0]
        return node.host, node.port

    def shards(self) -> list[int]:
        """Returns one slot of each primary."""
        return list({self.primary(slot): slot for slot in self._nodes.slots_cache}.values())

    def addresses(self) -> list[Address]:
        return [(node.host, node.port) for node in self._nodes.nodes_cache.values()]


def slot_of(key: bytes) -> int:
    return key_slot(key)


def seeds_of(client: Any) -> list[Address]:
    nodes = [*getattr(client, "startup_nodes", ()), *client.nodes_manager.startup_nodes.values()]
    return [(node.host, int(node.port)) for node in nodes]


def remap_of(client: Any) -> Remap:
    remap: Remap = client.nodes_manager.address_remap
    return remap

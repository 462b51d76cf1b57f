"""Shards: routing, moves and failovers."""

import itertools
import os
import re
import shutil
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import pytest
import redis
import redis.asyncio
from redis.exceptions import RedisClusterException
from support import PATIENCE, ROOT, VECTORS, Awaited, Proxy, Server, free_port, lose_reply, never, until

from idemd import Executed, Executor, Store, StoreError

PATIENT = {"retry_for": PATIENCE, "wait": PATIENCE, "confirm_for": PATIENCE, "hold": 10 * PATIENCE}


def shards(*arguments):
    """Repeats the command until it succeeds, because a shard may have no primary yet."""
    words = [f"127.0.0.1:{each.port}" if isinstance(each, Server) else each for each in arguments]
    command = [Path(os.environ["IDEMD"]).with_name("idemctl"), "shards", *words]
    until(lambda: subprocess.run(command, timeout=PATIENCE).returncode == 0)


def connect(node, kind=redis.RedisCluster, **options):
    return until(lambda: kind.from_url(node.url, **options), RedisClusterException)


def redirects(nodes):
    # redis-py 5.0 does not parse these values.
    counts = (str(node.redis.info("errorstats").get("errorstat_MOVED", 0)) for node in nodes)
    return sum(int(re.search(r"\d+", each)[0]) for each in counts)


@pytest.fixture
def start_shard(tmp_path):
    def start(size, *options, real_timeouts=False, **login):
        addresses = {port: f"127.0.0.1:{port}@{free_port()}" for port in [free_port() for _ in range(size)]}
        nodes = []
        for port, address in addresses.items():
            peers = ["--cluster-nodes", ",".join(addresses.values())]
            own = peers if size > 1 else ["--peer-port", address.partition("@")[2]]
            flags = ["--shard", "yes", *own, *options]
            nodes.append(Server(tmp_path / str(port), *flags, port=port, real_timeouts=real_timeouts, **login))
            cleanup.callback(nodes[-1].stop)
        return nodes

    with ExitStack() as cleanup:
        cleanup.callback(shutil.rmtree, tmp_path)
        yield start


@pytest.fixture
def pair(start_shard):
    """Two shards. The first owns the tag `{b}`, and the second owns `{a}`."""
    nodes = start_shard(1) + start_shard(1)
    shards("create", *nodes)
    return nodes


def test_no_command_is_redirected(pair):
    stores = [connect(pair[0]), connect(pair[1], redis.asyncio.RedisCluster), Store(pair[0].url, shards=True)]
    for store, kind in itertools.product(stores, (Executor, Awaited)):
        assert Executor(store, prefix="t:")._attempts._retry_for * 1000 == VECTORS["defaults"]["retry_for_ms"]
        once = kind(store, prefix="t:", **PATIENT)
        assert [once.run_once(f"é{index}", lambda: 1) for index in range(20)] == [1] * 20
    assert redirects(pair) == 0
    assert all(node.redis.dbsize() for node in pair)
    with pytest.raises(StoreError, match="shards=True"):
        Executor(pair[0].url, prefix="t:", retry_for=0).run_once("{a}", never)


def test_a_server_without_shards_is_not_retried(server):
    with pytest.raises(StoreError, match="remove shards=True") as raised:
        Executor(Store(server.url, shards=True), prefix="t:", **PATIENT).run_once("k", never)
    assert not raised.value.unavailable


def test_complete_reaches_the_new_owner_without_a_redirect(pair):
    source, target = pair

    def work():
        assert source.state("t:{b}") == "pending"
        shards("rebalance", target, "--drain", source)
        source.stop()
        return 1

    once = Executor(connect(source), prefix="t:", **PATIENT)
    assert once.execute_once("{b}", work) == Executed(1, stored=True)
    assert target.state("t:{b}") == "completed"


def test_the_library_does_not_resend_a_lost_begin(pair):
    proxy = Proxy(pair[0])
    addresses = {("127.0.0.1", pair[0].port): ("127.0.0.1", int(proxy.url.rpartition(":")[2]))}
    store = Store(connect(pair[0], protocol=2, address_remap=lambda address: addresses.get(address, address)))
    until(lambda: store.abort(b"{a}", b"-", b"-") is False, StoreError)
    proxy.once("BEGIN", lose_reply)
    once = Executor(store, prefix="t:", retry_for=0)
    with pytest.raises(StoreError, match="no reply"):
        once.run_once("{b}", never)
    until(lambda: pair[0].state("t:{b}") == "missing")
    assert proxy.actions[:2] == ["BEGIN", "ABORT"]
    proxy.close()


def test_a_frozen_shard_does_not_occupy_every_thread(pair):
    store = Store([node.url for node in pair], shards=True, timeout=0.5)
    pair[0].process.send_signal(signal.SIGSTOP)

    def fails_without_waiting():
        with pytest.raises(StoreError) as raised:
            store.abort(b"{b}", b"-", b"-")
        return "the node has timed out" in str(raised.value)

    until(fails_without_waiting)
    assert Executor(store, prefix="t:", **PATIENT).run_once("{a}", lambda: 1) == 1


def test_the_store_copies_the_login_and_the_tls_options(start_shard, tmp_path):
    subprocess.run([ROOT / "testsuite/clients/make-site", tmp_path, "127.0.0.1"], check=True)
    port, ca, password = free_port(), str(tmp_path / "ca.crt"), tmp_path / "password"
    options = ["--config", tmp_path / "idemd.toml", "--tls-port", str(port)]
    [node] = start_shard(1, *options, username="tester", password="tester")
    password.write_text("tester")
    shards("create", f"127.0.0.1:{port}", "--user", "tester", "--password-file", password, "--tls", "--cacert", ca)
    info = ["+info"] if redis.__version__.startswith("5.") else []
    node.redis.execute_command(
        "ACL", "SETUSER", "app", "on", ">secret", "~t:*", "+idem", "+cluster|slots", "+command", *info
    )
    clients = [
        redis.RedisCluster("127.0.0.1", port, username="app", password="secret", ssl=True, ssl_ca_certs=ca),
        redis.asyncio.RedisCluster.from_url(f"rediss://app:secret@127.0.0.1:{port}", ssl_ca_certs=ca),
    ]
    info = ["+info"] if redis.__version__.startswith("5.") else []
    node.redis.execute_command("ACL", "SETUSER", "app", "-command")
    assert [Executor(client, prefix="t:", **PATIENT).run_once("k", lambda: 1) for client in clients] == [1, 1]
    info = ["+info"] if redis.__version__.startswith("5.") else []
    node.redis.execute_command("ACL", "SETUSER", "app", "-cluster|slots")
    with pytest.raises(StoreError, match=r"no permissions.*cluster\|slots") as raised:
        Executor(clients[0], prefix="t:").run_once("k", never)
    assert not raised.value.unavailable


def test_callers_see_no_error_during_growth_a_failover_and_a_drain(start_shard):
    """Four pairs of callers share their keys, so that each key has a duplicate."""
    home, others = start_shard(3, real_timeouts=True), start_shard(1) + start_shard(1)
    runs, stop = [], threading.Event()
    shards("create", home[0])
    executors = [
        Executor(connect(home[0]), prefix="t:", **PATIENT),
        Awaited(connect(home[0], redis.asyncio.RedisCluster), prefix="t:", **PATIENT),
    ]

    def call(number):
        for index in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            key = f"{number // 2}:{index}"
            assert executors[number % 2].run_once(key, lambda key=key: runs.append(key) or key) == key

    def make_progress():
        target = len(runs) + 40
        until(lambda: len(runs) >= target or any(caller.done() for caller in callers))
        assert not [caller.result() for caller in callers if caller.done()]

    def primary(members):
        def is_primary(info):
            return info.get("role") == "master" and info.get("cluster_members", 0) >= members

        return until(lambda: [node for node in home if is_primary(node.redis.info())], redis.RedisError)[0]

    primary(3)
    with ThreadPoolExecutor(8) as pool:
        callers = [pool.submit(call, number) for number in range(8)]
        try:
            make_progress()
            for node in others:
                shards("add", node, "--to", home[0])
            shards("rebalance", home[0])
            make_progress()
            assert all(node.redis.dbsize() for node in others)
            victim = primary(3)
            victim.stop()
            home.remove(victim)
            shards("rebalance", home[0], "--drain", others[0], "--drain", others[1])
            make_progress()
        finally:
            stop.set()
    assert [caller.result() for caller in callers] == [None] * 8
    assert len(runs) == len(set(runs)) == until(lambda: primary(2).redis.dbsize(), redis.RedisError)
    assert primary(2).redis.info()["idem_pending_records"] == 0

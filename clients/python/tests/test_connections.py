"""URLs, socket options and clusters."""

import itertools
import re
import shutil
import signal
import socket
import subprocess
import threading
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

import pytest
import redis
from support import LONG, PATIENCE, ROOT, VECTORS, Awaited, Server, example, free_port, lose_reply, never, until

from idemd import Executed, Executor, Store, StoreError, _store


def test_construction_checks_the_options_without_connecting(tmp_path):
    (pem := tmp_path / "pem").write_text("-----BEGIN CERTIFICATE-----")
    exec(re.sub(r"\w+\.(crt|key)", lambda _: str(pem), example("connections.py", "")), {"password": "p/w"})
    for store in [redis.Redis(), [], "localhost:6379", "redis://a?no_such_option=1"]:
        with pytest.raises((TypeError, ValueError)):
            Executor(store, prefix="t:")


def test_the_first_call_after_a_restart_works(executor, server):
    once = executor(server.url)
    once.run_once("k", lambda: 1)
    server.stop()
    server.start()
    assert once.run_once("k", never) == 1


def test_sockets_have_timeouts(server):
    connection = Store(server.url)._connection(None, for_begin=False)
    assert connection._sock.gettimeout() == 6
    assert connection._sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 6000


def test_credentials_pass_through_and_stay_out_of_errors(redis_url):
    redis.from_url(redis_url).execute_command("ACL", "SETUSER", "ada", "on", ">s@cret", "+@all")
    for password, expected in [("s%40cret", "unknown command"), ("secret", "not sent: .*password")]:
        with pytest.raises(StoreError, match=expected) as raised:
            Executor(redis_url.replace("//", f"//ada:{password}@"), prefix="t:").run_once("k", never)
        assert "cret" not in str(raised.value)


MISPLACED_PASSWORDS = [
    "redis://127.0.0.1,password=Zq9x",
    "redis://127.0.0.1&password=Zq9x",
    "redis://app%3AZq9x%40127.0.0.1:1",
    "redis://127.0.0.1:1?password=Zq9x&Kp2w=1",
]


@pytest.mark.parametrize("url", VECTORS["passwords"]["urls"] + MISPLACED_PASSWORDS)
def test_no_error_contains_a_password(executor, url, caplog, recwarn):
    caplog.set_level("DEBUG")
    for store in (url, [url, url]):
        with pytest.raises((ValueError, StoreError)) as raised:
            executor(store, retry_for=0).run_once("k", never)
        error, texts = raised.value, [caplog.text, *map(str, recwarn)]
        while error:
            texts += [repr(error), repr(vars(error)), *traceback.format_exception(error)]
            error = error.__context__
        assert not any(secret.lower() in "".join(texts).lower() for secret in VECTORS["passwords"]["secrets"])
        assert "percent-encode" in str(raised.value) or "127.0.0.1:1: " in str(raised.value)


def test_connection_errors_name_the_address(proxy, server):
    proxy.once("BEGIN", lose_reply)
    closed = f"redis://127.0.0.1:{free_port()}"
    for store in (proxy.url, closed, [closed, server.url], server.url.replace("//", "//ada:wrong@")):
        with pytest.raises(StoreError) as raised:
            Executor(store, prefix="t:", retry_for=0).run_once("k", never)
        for url in [store] if isinstance(store, str) else store:
            assert f"127.0.0.1:{url.rpartition(':')[2]}: " in str(raised.value)


@pytest.mark.real_timeouts
def test_a_paused_node_does_not_delay_the_search(cluster, monkeypatch):
    """A search that waited for the paused node would outlast the test."""
    monkeypatch.setattr(_store, "LOOKUP_TIMEOUT", 10 * PATIENCE)

    def primary():
        infos = [node.redis.info() for node in cluster]
        whole = all(info.get("cluster_state") == "ok" for info in infos)
        return [node for node, info in zip(cluster, infos, strict=True) if whole and info["role"] == "master"]

    [paused] = until(primary, redis.RedisError)
    paused.process.send_signal(signal.SIGSTOP)
    store = Store([node.url for node in sorted(cluster, key=lambda node: node is not paused)], cluster_name="shop")
    assert Executor(store, prefix="t:", retry_for=PATIENCE).run_once("k", lambda: 1) == 1


@pytest.mark.real_timeouts
def test_callers_see_no_error_during_failovers(cluster):
    """Four pairs of callers share their keys, so that each key has a duplicate."""
    urls, runs, stop = [node.url for node in cluster], [], threading.Event()
    options = {"prefix": "t:", "retry_for": PATIENCE, "wait": PATIENCE, "confirm_for": PATIENCE, "hold": 10 * PATIENCE}
    executors = [kind(Store(urls, cluster_name="shop", timeout=1), **options) for kind in (Executor, Awaited)]

    def call(number):
        for index in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
            key = f"{number // 2}:{index}"
            assert executors[number % 2].run_once(key, lambda key=key: runs.append(key) or key) == key

    def make_progress():
        target = len(runs) + 40
        until(lambda: len(runs) >= target or any(caller.done() for caller in callers))
        assert not [caller.result() for caller in callers if caller.done()]

    def primary(nodes):
        return until(lambda: [node for node in nodes if node.redis.info().get("role") == "master"], redis.RedisError)[0]

    def step_down(node):
        """A busy machine can make one FAILOVER time out."""
        return node.redis.info()["role"] != "master" or not node.redis.execute_command("FAILOVER")

    def healthy():
        infos = [node.redis.info() for node in cluster]
        roles = sorted(info.get("role", "") for info in infos)
        return roles == ["master", "slave", "slave"] and all(info.get("cluster_state") == "ok" for info in infos)

    with ThreadPoolExecutor(8) as pool:
        callers = [pool.submit(call, number) for number in range(8)]
        try:
            for how in itertools.islice(itertools.cycle(["SIGKILL", "SIGSTOP", "FAILOVER"]), 10 if LONG else 3):
                until(healthy, redis.RedisError)
                make_progress()
                old = primary(cluster)
                if how == "FAILOVER":
                    until(partial(step_down, old), redis.RedisError)
                elif how == "SIGKILL":
                    old.stop()
                else:
                    old.process.send_signal(signal.SIGSTOP)
                primary([node for node in cluster if node is not old])
                make_progress()
                old.start() if how == "SIGKILL" else old.process.send_signal(signal.SIGCONT)
        finally:
            stop.set()
    assert [caller.result() for caller in callers] == [None] * 8
    until(healthy, redis.RedisError)
    assert len(runs) == len(set(runs)) == until(lambda: primary(cluster).redis.dbsize(), redis.RedisError)
    assert primary(cluster).redis.info()["idem_pending_records"] == 0
    with pytest.raises(StoreError, match=r"cannot reach the primary.*cluster_name"):
        Executor(urls, prefix="other:", retry_for=0).run_once("k", never)


def test_complete_outlasts_a_failover_and_a_failed_login_over_tls(tmp_path):
    subprocess.run([ROOT / "testsuite/clients/make-site", tmp_path, "127.0.0.1"], check=True)
    ports = [str(free_port()) for _ in range(3)]
    addresses = ",".join(f"127.0.0.1:{port}@{free_port()}" for port in ports)
    options = ["--config", tmp_path / "idemd.toml", "--cluster-nodes", addresses]
    urls = [f"rediss://payments:CHANGE-payments@127.0.0.1:{port}" for port in ports]
    login = {"username": "tester", "password": "tester"}
    nodes = []

    def ask_all(*command):
        return until(lambda: [node.redis.execute_command(*command) for node in nodes], redis.ConnectionError)

    def work():
        primary = until(lambda: [node for node in nodes if node.redis.info()["role"] == "master"])[0]
        until(lambda: primary.redis.execute_command("FAILOVER"), redis.ResponseError)
        ask_all("ACL", "SETUSER", "payments", "off")
        return 1

    with ExitStack() as cleanup, ThreadPoolExecutor() as pool:
        cleanup.callback(shutil.rmtree, tmp_path)
        for port in ports:
            nodes.append(Server(tmp_path / port, *options, "--tls-port", port, **login))
            cleanup.callback(nodes[-1].stop)
        # A joining node loads its first copy, and reports no cluster fields meanwhile.
        until(lambda: all(info.get("cluster_state") == "ok" for info in ask_all("INFO")))
        once = Executor(Store(urls, ssl_ca_certs=tmp_path / "ca.crt"), prefix="payments:", confirm_for=PATIENCE)
        call = pool.submit(until, lambda: once.execute_once("k", work), StoreError)
        refusals = until(lambda: [entry for log in ask_all("ACL", "LOG") for entry in log])
        ask_all("ACL", "SETUSER", "payments", "on")
        assert call.result() == Executed(1, stored=True)
        assert all(b"auth" in refusal for refusal in refusals)
        with pytest.raises(StoreError, match=f"127.0.0.1:{ports[0]}: .*certificate verify failed"):
            Executor(urls[0], prefix="payments:", retry_for=0).run_once("k", never)

"""URLs, socket options and clusters."""

import shutil
import signal
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
import redis
from support import LONG, PATIENCE, ROOT, Server, example, free_port, never, until

from idemd import Executed, Executor, Store, StoreError


def test_construction_checks_the_options_without_connecting():
    exec(example("connections.py", ""), {})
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
    connection = Store(server.url)._connection()
    assert connection._sock.gettimeout() == 6
    assert connection._sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 6000


def test_credentials_pass_through_and_stay_out_of_errors(redis_url):
    redis.from_url(redis_url).execute_command("ACL", "SETUSER", "ada", "on", ">s@cret", "+@all")
    for password, expected in [("s%40cret", "unknown command"), ("secret", "not sent: .*password")]:
        with pytest.raises(StoreError, match=expected) as raised:
            Executor(redis_url.replace("//", f"//ada:{password}@"), prefix="t:").run_once("k", never)
        assert "cret" not in str(raised.value)


@pytest.mark.parametrize("how", ["SIGKILL", "SIGSTOP", "FAILOVER"] if LONG else ["SIGKILL"])
def test_the_result_survives_a_failover_during_the_work(tmp_path, how):
    addresses = {port: f"127.0.0.1:{port}@{free_port()}" for port in (free_port(), free_port(), free_port())}
    options = ["--cluster-name", "shop", "--cluster-nodes", ",".join(addresses.values())]
    nodes = []

    def work():
        until(lambda: all(node.redis.info()["cluster_state"] == "ok" for node in nodes))
        primary = until(lambda: [node for node in nodes if node.redis.info()["role"] == "master"])[0]
        if how == "FAILOVER":
            primary.redis.execute_command(how)
        else:
            primary.process.send_signal(signal.Signals[how])
        return 1

    with ExitStack() as cleanup:
        cleanup.callback(shutil.rmtree, tmp_path)
        for port, address in addresses.items():
            nodes.append(Server(tmp_path / str(port), *options, "--announce", address, port=port))
            cleanup.callback(nodes[-1].stop)
        urls = [node.url for node in nodes]
        once = Executor(Store(urls, cluster_name="shop"), prefix="t:")
        assert until(lambda: once.execute_once("k", work), StoreError) == Executed(1, stored=True)
        assert until(lambda: once.run_once("k", never), StoreError) == 1
        with pytest.raises(StoreError, match="cannot reach the primary"):
            Executor(urls, prefix="other:").run_once("k", never)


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
        until(lambda: all(info["cluster_state"] == "ok" for info in ask_all("INFO")))
        once = Executor(Store(urls, ssl_ca_certs=tmp_path / "ca.crt"), prefix="payments:", settle_for=PATIENCE)
        call = pool.submit(until, lambda: once.execute_once("k", work), StoreError)
        refusals = until(lambda: [entry for log in ask_all("ACL", "LOG") for entry in log])
        ask_all("ACL", "SETUSER", "payments", "on")
        assert call.result() == Executed(1, stored=True)
        assert all(b"auth" in refusal for refusal in refusals)
        with pytest.raises(StoreError, match="certificate verify failed"):
            Executor(urls[0], prefix="payments:").run_once("k", never)

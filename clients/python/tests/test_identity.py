"""An address is not an identity: deployment ids, swapped addresses and the names in certificates."""

import socket
import subprocess

import pytest
import redis
import redis.asyncio
from asgi_client import call, check, layer
from support import ROOT, Server, free_port, never, until
from test_shards import PATIENT, pair, redirects, shards, start_shard  # noqa: F401

import idemd
from idemd import Executor, Store, StoreError
from idemd._http._problems import Problem

# ruff: noqa: F811
OTHER = "0" * 32
FOREIGN = "belongs to the deployment [0-9a-f]{32}, not to [0-9a-f]{32}; check the address and the server"


def id_of(node):
    return until(lambda: node.redis.execute_command("DEPLOYMENT"), redis.RedisError).decode()


@pytest.fixture
def leads_to(monkeypatch):
    """Maps a port to the port that its connections reach. Every name resolves to loopback."""
    ports, resolve = {}, socket.getaddrinfo

    def redirected(host, port, *args):
        assert not host.endswith(".test"), "DNS must get the absolute name"
        return resolve("127.0.0.1", ports.get(port, port), *args)

    monkeypatch.setattr(socket, "getaddrinfo", redirected)
    return ports


def test_a_configured_id(server):
    assert Executor(server.url, prefix="t:", deployment=id_of(server).upper()).run_once("k", lambda: 1) == 1
    check(call(layer(server, never, deployment=OTHER, retry_for=0)), Problem.STORE_UNAVAILABLE)
    assert server.redis.dbsize() == 1
    with pytest.raises(ValueError, match="32 hexadecimal digits"):
        Store(server.url, deployment="")
    with pytest.raises(idemd.InvalidError, match="pass it to Store"):
        Executor(Store(server.url), prefix="t:", deployment=OTHER)


def test_a_server_without_an_id_is_accepted_only_without_a_pin(redis_url):
    for deployment, error in [(None, "refused ABORT: unknown command"), (OTHER, "not sent: .* without an id")]:
        with pytest.raises(StoreError, match=error):
            Store(redis_url, deployment=deployment).abort(b"k", b"-", b"-")


def test_a_cluster_skips_a_foreign_node(cluster, server):
    urls = [server.url, *(node.url for node in cluster)]
    for deployment in (None, id_of(cluster[0])):
        store = Store(urls, cluster_name="shop", deployment=deployment)
        assert Executor(store, prefix="t:", **PATIENT).run_once("k", lambda: 1) == 1
    with pytest.raises(StoreError, match=f"{cluster[0].port} {FOREIGN}"):
        Store(urls, cluster_name="shop", deployment=OTHER).abort(b"k", b"-", b"-")


def test_a_new_deployment_at_the_address_of_a_removed_shard(pair, start_shard, leads_to):
    removed, home = pair
    store = Store([removed.url, home.url], shards=True)
    once, keys = Executor(store, prefix="t:", **PATIENT), [str(index) for index in range(20)]
    assert [once.run_once(key, lambda: 1) for key in keys] == [1] * 20
    shards("rebalance", home, "--drain", removed)
    removed.stop()
    [foreign] = start_shard(1)
    shards("create", foreign)
    leads_to[removed.port] = foreign.port
    assert [once.run_once(key, never) for key in keys] == [1] * 20
    # The foreign node is now the only source of a slot map.
    with pytest.raises(StoreError, match=f"slot map: 127.0.0.1:{removed.port} {FOREIGN}"):
        Store(removed.url, shards=True, deployment=id_of(home)).abort(b"k", b"-", b"-")
    assert foreign.redis.dbsize() == 0


def test_a_connection_to_the_wrong_shard_heals_at_once(pair, leads_to):
    store = Store(pair[0].url, shards=True)
    for key in (b"{a}", b"{b}"):
        until(lambda key=key: store.abort(key, b"-", b"-") is False, StoreError)
    store.close()
    leads_to.update({pair[0].port: pair[1].port, pair[1].port: pair[0].port})
    with pytest.raises(StoreError, match="refused ABORT"):
        store.abort(b"{b}", b"-", b"-")
    leads_to.clear()
    before = redirects(pair)
    assert (store.abort(b"{b}", b"-", b"-"), redirects(pair)) == (False, before)


@pytest.mark.parametrize("sharded", [False, True])
def test_an_absolute_name_matches_a_wildcard_certificate(tmp_path, leads_to, request, sharded):
    key, certificate, port = tmp_path / "key", tmp_path / "crt", free_port()
    issue = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=node"
    names = "subjectAltName=DNS:*.idem.test,IP:127.0.0.1"
    extensions = ["-addext", names, "-addext", "basicConstraints=CA:FALSE"]
    subprocess.run([*issue.split(), *extensions, "-keyout", key, "-out", certificate], check=True)
    address = f"a.idem.test.:{port}@{free_port()}"
    options = ["--tls-port", str(port), "--tls-cert-file", certificate, "--tls-key-file", key]
    options += ["--tls-ca-cert-file", certificate, "--tls-auth-clients", "no", "--tls-replication", "yes"]
    options += ["--announce", address, "--shard", "yes"] if sharded else []
    node = Server(tmp_path / "data", *options)
    request.addfinalizer(node.stop)
    if sharded:
        shards("create", f"127.0.0.1:{port}", "--tls", "--cacert", certificate)
    # A shard announces the name in its slot map.
    host = "127.0.0.1" if sharded else "a.idem.test."
    store = Store(f"rediss://{host}:{port}", shards=sharded, ssl_ca_certs=certificate)
    assert Executor(store, prefix="t:").run_once("k", lambda: 1) == 1


@pytest.fixture(scope="module")
def impostor(tmp_path_factory):
    """Returns a shard's TLS port and CA. Its certificate covers 127.0.0.1, but not the name that it announces."""
    site, port = tmp_path_factory.mktemp("site"), free_port()
    subprocess.run([ROOT / "testsuite/clients/make-site", site, "127.0.0.1"], check=True)
    options = ["--tls-port", str(port), "--tls-cert-file", site / "node.crt", "--tls-key-file", site / "node.key"]
    options += ["--tls-ca-cert-file", site / "ca.crt", "--tls-auth-clients", "no", "--tls-replication", "yes"]
    options += ["--announce", f"b.idem.test.:{port}@{free_port()}", "--shard", "yes"]
    node = Server(site / "data", *options)
    try:
        shards("create", f"127.0.0.1:{port}", "--tls", "--cacert", site / "ca.crt")
        yield port, str(site / "ca.crt")
    finally:
        node.stop()


@pytest.mark.parametrize(
    ("mode", "host", "refused"),
    [
        ("server", "127.0.0.2", "127.0.0.2"),
        ("server", "a.idem.test.", "a.idem.test"),
        ("cluster", "127.0.0.2", "127.0.0.2"),
        ("shards", "127.0.0.2", "127.0.0.2"),
        ("shards", "127.0.0.1", "b.idem.test"),
        ("client", "127.0.0.2", "127.0.0.2"),
        ("client", "127.0.0.1", "b.idem.test"),
    ],
)
def test_a_certificate_for_another_name_is_refused(executor, impostor, leads_to, mode, host, refused):
    """The seed 127.0.0.1 passes the check, and then names a primary that does not."""
    port, ca = impostor
    url = f"rediss://{host}:{port}"
    if mode == "client":
        store = Store(redis.asyncio.RedisCluster.from_url(url, ssl_ca_certs=ca))
    else:
        store = Store([url] if mode == "cluster" else url, shards=mode == "shards", ssl_ca_certs=ca)
    with pytest.raises(StoreError, match=f"certificate is not valid for '{refused}'"):
        executor(store, retry_for=0).run_once("k", never)


@pytest.mark.parametrize("sharded", [False, True])
@pytest.mark.parametrize(
    ("query", "options"),
    [("", {"ssl_check_hostname": False}), ("?ssl_check_hostname=false", {}), ("?ssl_cert_reqs=none", {})],
)
def test_an_application_can_turn_off_the_check_of_the_name(impostor, leads_to, sharded, query, options):
    port, ca = impostor
    store = Store(f"rediss://127.0.0.2:{port}{query}", shards=sharded, ssl_ca_certs=ca, **options)
    assert Executor(store, prefix="t:", **PATIENT).run_once("other", lambda: 1) == 1

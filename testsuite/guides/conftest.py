"""Private instances of idemd, PostgreSQL, Redis and RabbitMQ."""

import os
import shutil
import signal
import socket
import subprocess
import tempfile

import pika
import psycopg
import pytest
import redis
from support import Server, free_port, until

import provider
from guides import running


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    provider.LEDGER.touch()
    provider.hooks.clear()


@pytest.fixture
def server(tmp_path):
    """Has the horizon of a server that first started an hour ago."""
    server = Server(tmp_path / "idemd")
    server.redis.execute_command("HORIZON", "SET", 3_600_000)
    yield server
    server.stop()
    shutil.rmtree(server.directory)


@pytest.fixture(scope="module")
def postgres_url():
    port = free_port()
    url = f"postgresql://shop@127.0.0.1:{port}/postgres"
    # PostgreSQL refuses to run as root, and no other user can enter pytest's directories.
    user = "nobody" if os.getuid() == 0 else None
    with tempfile.TemporaryDirectory() as data:
        if user:
            shutil.chown(data, user)
        initdb = ["initdb", "--no-sync", "--no-locale", "--encoding=UTF8", "--auth=trust", "--username=shop", data]
        subprocess.run(initdb, user=user, cwd=data, check=True)
        postgres = ["postgres", "-D", data, "-k", data, "-h", "127.0.0.1", "-p", port, "--fsync=off"]
        with running(*postgres, stop=signal.SIGQUIT, user=user, cwd=data):
            until(lambda: psycopg.connect(url), psycopg.OperationalError).close()
            yield url


@pytest.fixture(scope="module")
def redis_url(tmp_path_factory):
    port = free_port()
    url = f"redis://127.0.0.1:{port}"
    data = tmp_path_factory.mktemp("redis")
    with running("redis-server", "--bind", "127.0.0.1", "--port", port, "--save", "", cwd=data):
        until(redis.from_url(url).ping, redis.ConnectionError)
        yield url


@pytest.fixture(scope="module")
def amqp_url(tmp_path_factory):
    home = tmp_path_factory.mktemp("rabbitmq")
    port, epmd_port = free_port(), free_port()
    url = f"amqp://127.0.0.1:{port}"
    settings = {
        "HOME": home,
        "ERL_EPMD_ADDRESS": "127.0.0.1",
        "ERL_EPMD_PORT": epmd_port,
        "RABBITMQ_DIST_PORT": free_port(),
        "RABBITMQ_ENABLED_PLUGINS_FILE": home / "plugins",
        "RABBITMQ_LOG_BASE": home / "log",
        "RABBITMQ_MNESIA_BASE": home / "data",
        "RABBITMQ_NODENAME": "guides@localhost",
        "RABBITMQ_NODE_IP_ADDRESS": "127.0.0.1",
        "RABBITMQ_NODE_PORT": port,
    }
    environment = os.environ | {name: str(value) for name, value in settings.items()}
    # Unless Erlang finds its port mapper running, it starts one as a daemon, which would outlive the tests.
    with running("epmd", env=environment):
        until(lambda: socket.create_connection(("127.0.0.1", epmd_port)), OSError).close()
        with running("rabbitmq-server", env=environment):
            until(lambda: pika.BlockingConnection(pika.URLParameters(url)), pika.exceptions.AMQPError).close()
            yield url

"""Real servers, a proxy that injects faults, and the examples of the manual."""

import asyncio
import json
import os
import re
import socket
import subprocess
import threading
import time
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from idemd import AsyncExecutor

ROOT = Path(__file__).parents[3]
LONG = os.environ.get("IDEM_LONG") == "1"
PATIENCE = 60
VECTORS = json.loads((ROOT / "clients/testdata/vectors.json").read_text())


def until(condition, *tolerated):
    """Polls until `condition` returns a true value, and returns that value."""
    deadline = time.monotonic() + PATIENCE
    pause = 0.005
    while True:
        with suppress(*tolerated):
            if value := condition():
                return value
        assert time.monotonic() < deadline, "the condition stayed false"
        time.sleep(pause)
        pause = min(2 * pause, 0.1)


def never(*_):
    raise AssertionError("this function must not run")


def fail(error):
    raise error


_reserved = []


def free_port():
    """The socket stays bound without listening, so that no other test gets the port during a restart."""
    holder = socket.socket()
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    _reserved.append(holder)
    return holder.getsockname()[1]


def example(name, url, broker_url="", page="clients/python/README.md"):
    """Returns the README's code block that starts with `# name`."""
    readme = (ROOT / page).read_text()
    code = re.search(rf"```python\n# {name}\n(.*?)```", readme, re.DOTALL)[1]
    return re.sub(r"redis://127.0.0.1:(\d+)", lambda found: url if found[1] == "7379" else broker_url, code)


class Server:
    """Without `real_timeouts`, the server suspects no other node, so a busy machine cannot move a primary."""

    def __init__(self, directory, *options, port=None, real_timeouts=False, **login):
        self.directory = Path(directory)
        self.port = port or free_port()
        self.url = f"redis://127.0.0.1:{self.port}"
        self.redis = redis.Redis(
            "127.0.0.1", self.port, protocol=2, socket_timeout=PATIENCE, retry=Retry(NoBackoff(), 0), **login
        )
        self._command = [os.environ["IDEMD"], "--dir", directory, "--port", str(self.port), *options]
        self._command += ["--auto-init", "yes", "--wal-segment-bytes", "8mb", "--log-level", "error"]
        if not real_timeouts:
            self._command += ["--member-timeout-ms", "50000", "--failover-timeout-ms", "60000", "--member-lag-ms", "0"]
        if (config := os.environ.get("IDEM_TEST_CONFIG")) and "--config" not in options:
            self._command += ["--config", config]
        self.start()

    def start(self):
        self.process = subprocess.Popen(self._command, stdout=subprocess.PIPE)
        assert self.process.stdout.readline().startswith(b"ready")

    def stop(self, signal=9):
        self.process.send_signal(signal)
        self.process.wait(PATIENCE)
        self.process.stdout.close()

    def inspect(self, key):
        fields = self.redis.execute_command("IDEM", key, "INSPECT") or []
        return {name.decode(): value for name, value in zip(fields[::2], fields[1::2], strict=True)}

    def state(self, key):
        return self.inspect(key).get("state", b"missing").decode()

    def abandon(self, key, fingerprint="-", owner="dead"):
        begin = ("IDEM", key, "BEGIN", fingerprint, owner, 600_000, "HOLD", 1)
        until(lambda: self.redis.execute_command(*begin)[0] == b"abandoned")

    def end_hold(self, key):
        """Replaces a pending record with one whose hold has ended. A short hold could end too early under load."""
        record = self.inspect(key)
        assert record["state"] == b"pending"
        begin = ("IDEM", key, "BEGIN", record["fingerprint"], record["owner"], 7 * 86_400_000, "HOLD", 1, "KEEP")
        transaction = self.redis.pipeline()
        transaction.delete(key)
        transaction.execute_command(*begin)
        transaction.execute()
        begun_ms = self._now_ms()
        until(lambda: self._now_ms() > begun_ms + 1)

    def _now_ms(self):
        seconds, microseconds = self.redis.time()
        return seconds * 1000 + microseconds // 1000

    @contextmanager
    def unreadable_results(self):
        """Waits until the only result is on disk, and hides its file."""
        until(lambda: self.redis.info("results")["results_on_disk"] == 1)
        [file] = self.directory.glob("results/*.res")
        hidden = file.rename(self.directory / "hidden")
        yield
        hidden.rename(file)


class Proxy:
    """Forwards small commands. `faults[action]` gets a function that forwards, and returns a reply or cuts the link."""

    def __init__(self, server):
        self.faults = {}
        self.actions = []
        self.commands = []
        self.connections = []
        self._address = ("127.0.0.1", server.port)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"redis://127.0.0.1:{self._listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def once(self, action, fault):
        def apply(forward):
            del self.faults[action]
            return fault(forward)

        self.faults[action] = apply

    def owners(self, action):
        return [command[4] for command in self.commands if command[2] == action.encode()]

    def close(self):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self):
        with suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=[self._listener.accept()[0]], daemon=True).start()

    def _serve(self, client):
        self.connections.append(client)
        with client, client.makefile("rb") as stream, suppress(OSError):
            while command := stream.readline():
                for _ in range(int(command[1:])):
                    length = stream.readline()
                    command += length + stream.read(int(length[1:]) + 2)
                fault = None
                if action := re.search("BEGIN|COMPLETE|ABORT|EXTEND|INSPECT", command.decode("latin-1")):
                    self.commands.append(command.split(b"\r\n")[2::2])
                    self.actions.append(action[0])
                    fault = self.faults.get(action[0])
                reply = fault(partial(self._forward, command)) if fault else self._forward(command)
                if not reply:
                    return
                client.sendall(reply)

    def _forward(self, command):
        with socket.create_connection(self._address) as server:
            server.sendall(command)
            return server.recv(1 << 20)


def lose_command(forward):
    pass


def lose_reply(forward):
    forward()


class Awaited:
    """Gives `AsyncExecutor` the blocking interface. Each call has its own event loop."""

    def __init__(self, *args, **options):
        self._once = AsyncExecutor(*args, **options)

    @property
    def unconfirmed(self):
        return self._once.unconfirmed

    def idle(self, timeout):
        return asyncio.run(self._once.idle(timeout))

    def __getattr__(self, method):
        def call(key, work, *args, **options):
            async def async_work(*operation):
                await asyncio.sleep(0)
                return work(*operation)

            return asyncio.run(getattr(self._once, method)(key, async_work, *args, **options))

        return call

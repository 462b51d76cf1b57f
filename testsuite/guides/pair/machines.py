"""The two machines of a pair, and its backup. Their files and logs are in the test's directory."""

import json
import os
import shutil
import signal
import subprocess
import threading
import tomllib
from contextlib import contextmanager
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from support import PATIENCE, free_port, until

from guides import running

RESTART_SECONDS = 0.2


def run(*command, exit_codes=(0,)):
    ended = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=PATIENCE)
    assert ended.returncode in exit_codes, f"{ended.args} exited with {ended.returncode}: {ended.stdout}{ended.stderr}"
    return ended


class Machine:
    def __init__(self, name):
        self.directory = Path(name)
        self.config = Path(f"{name}.toml")
        self.is_reachable = True
        """Whether the operator can log in, and so start the server or change its directory."""
        self._own_port = self._port = free_port()
        self._process = None
        shared = os.environ.get("IDEM_TEST_CONFIG")
        options = tomllib.loads(Path(shared).read_text()) if shared else {}
        options |= {"dir": name, "port": self._port, "cluster-name": "idem", "wal-segment-bytes": "1mb"}
        self.config.write_text("".join(f"{option} = {json.dumps(value)}\n" for option, value in options.items()))

    @property
    def address(self):
        """The address of the last start."""
        return f"127.0.0.1:{self._port}"

    @property
    def is_running(self):
        return self._process is not None and self._process.poll() is None

    @property
    def has_data(self):
        return (self.directory / "control").exists()

    def start(self, temporary_port=None):
        """Returns when the server answers, which can be before it has loaded or copied a log."""
        assert not self.is_running
        self._port = temporary_port or self._own_port
        flags = ["--port", str(temporary_port)] if temporary_port else []
        log = self.config.with_suffix(".log")
        with log.open("a") as output:
            self._process = subprocess.Popen(["idemd", "--config", self.config, *flags], stdout=output, stderr=output)
        until(lambda: not self.is_running or self.info(), redis.ConnectionError)
        assert self.is_running, log.read_text()

    def stop(self, how=signal.SIGKILL):
        if self.is_running:
            self._process.send_signal(how)
            self._process.wait(PATIENCE)

    def freeze(self):
        self._process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self._process.pid, os.WSTOPPED)

    def snapshot(self, name):
        """Copies the directory at one instant, as the snapshot of a disk does."""
        self.freeze()
        copy = shutil.copytree(self.directory, Path(name))
        self._process.send_signal(signal.SIGCONT)
        return copy

    def replace_disk(self, snapshot=None):
        shutil.rmtree(self.directory)
        if snapshot:
            shutil.copytree(snapshot, self.directory)
        else:
            self.directory.mkdir()

    def ask(self, *command):
        options = {"protocol": 2, "socket_timeout": PATIENCE, "retry": Retry(NoBackoff(), 0)}
        with redis.Redis("127.0.0.1", self._port, **options) as client:
            return client.execute_command(*command)

    def info(self):
        return self.ask("INFO")


class Backup:
    """`walctl fetch` with both addresses. Like a service, it starts again with the same arguments when it exits."""

    directory = Path("backup")

    def __init__(self, addresses):
        self.exit_codes = []
        self._command = ["walctl", "fetch", ",".join(addresses), "--into", self.directory]
        self._stopping = threading.Event()

    @contextmanager
    def supervised(self):
        supervisor = threading.Thread(target=self._supervise)
        supervisor.start()
        try:
            yield self
        finally:
            self._stopping.set()
            supervisor.join()

    def _supervise(self):
        with open("backup.log", "a") as log:
            while not self._stopping.is_set():
                with running(*self._command, stdout=log, stderr=log) as fetch:
                    while not self._stopping.wait(RESTART_SECONDS):
                        if fetch.poll() is not None:
                            self.exit_codes.append(fetch.returncode)
                            break

    def wait_until_current(self, primary):
        """Waits until the backup has the primary's log, up to its present end."""
        end_lsn = primary.info()["wal_synced_lsn"]

        def has_reached_the_end():
            # The comparison fails while the backup still has an earlier log, or is being replaced.
            diff = run("walctl", "diff", "--json", primary.directory, self.directory, exit_codes=range(256))
            return diff.returncode == 0 and json.loads(diff.stdout)["to_lsn"] >= end_lsn

        until(has_reached_the_end)

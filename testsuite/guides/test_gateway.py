"""The first example of docs/guides/gateway.md, with its commands."""

import json
import re
import socket
import subprocess
import sys

import pytest
from support import PATIENCE, ROOT, free_port, until

from guides import running, save


@pytest.fixture
def request_line(server):
    """Starts the guide's backend and gateway, and returns its curl command."""
    save("gateway.md", "shop.py", server)
    ports = {"3000": free_port(), "8080": free_port(), "7379": server.port}
    page = re.sub("|".join(ports), lambda found: str(ports[found[0]]), (ROOT / "docs/guides/gateway.md").read_text())
    backend, gateway, curl = re.findall(r"```sh\n(.*?)\n```", page, re.DOTALL)[:3]
    with running("sh", "-c", f"exec {sys.executable} -m {backend}"), running("sh", "-c", f"exec {gateway}"):
        until(lambda: socket.create_connection(("127.0.0.1", ports["3000"])), OSError).close()
        until(lambda: socket.create_connection(("127.0.0.1", ports["8080"])), OSError).close()
        yield curl


def send(curl):
    output = subprocess.check_output(f"{curl} -s --noproxy '*'", shell=True, text=True, timeout=PATIENCE)
    head, body = output.split("\n\n", 1)
    return int(head.split()[1]), "idempotent-replayed: true" in head, body


def test_the_second_request_is_a_replay(request_line):
    status, is_replay, payment = send(request_line)
    assert (status, is_replay, json.loads(payment)["user"]) == (201, False, "user-17")
    assert send(request_line) == (201, True, payment)


def test_a_false_token_gets_401_and_leaves_no_record(server, request_line):
    assert send(request_line.replace("Bearer ada", "Bearer eve"))[0] == 401
    assert server.redis.execute_command("INFO")["idem_acquired"] == 0

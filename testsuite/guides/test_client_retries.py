"""The retry settings and the uploads of docs/guides/callers.md, with the real clients against a protected route."""

import json
import os
import subprocess
import sys
import threading
import uuid
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import pytest
import requests
from flask import Flask, request
from idemd.flask import Policy, idempotent
from support import PATIENCE
from werkzeug.serving import make_server

from guides import load, replace_once, save_script

NODE = """
const [file, url, key, cents] = process.argv.slice(1);
const { api } = await import(`./${file}`);
const [json, headers] = [{ cents }, { "Idempotency-Key": key }];
const sent = file.includes("axios") ? api.post(url, json, { headers }) : api.post(url, { json, headers });
const response = await sent.catch((error) => error.response ?? Promise.reject(error));
console.log(response.status ?? response.statusCode);
"""
PYTHON = """
import sys
import requests
from with_urllib3 import api, retries

client, url, key, cents = sys.argv[1:]
options = {"json": {"cents": cents}, "headers": {"Idempotency-Key": key}}
if client == "urllib3":
    print(api.request("POST", url, **options).status)
else:
    session = requests.Session()
    session.mount("http://", requests.adapters.HTTPAdapter(max_retries=retries))
    print(session.post(url, timeout=api.connection_pool_kw["timeout"], **options).status_code)
"""
CLIENTS = ["axios", "ky", "got", "urllib3", "requests"]


@pytest.fixture
def shop(server):
    """Records the runs and the statuses of each key. A `slow` payment ends only after a retry has got a 409."""
    app = Flask(__name__)
    shop = SimpleNamespace(runs=[], statuses=defaultdict(list))
    was_refused = {client: threading.Event() for client in CLIENTS}
    policy = Policy(server.url, namespace="shop", scope="default", principal=lambda request: 42)

    @app.post("/payments")
    @idempotent(policy)
    def pay():
        shop.runs.append(key := request.headers["Idempotency-Key"])
        if request.json["cents"] == "slow":
            assert was_refused[key].wait(PATIENCE)
        return {}, 201

    @app.post("/uploads")
    @idempotent(policy)
    def upload():
        shop.runs.append((request.files["file"].filename, request.files["file"].read()))
        return {"upload": len(shop.runs)}, 201

    @app.after_request
    def record(response):
        shop.statuses[key := request.headers["Idempotency-Key"]].append(response.status_code)
        if response.status_code == 409 and key in was_refused:
            was_refused[key].set()
        return response

    service = make_server("127.0.0.1", 0, app, threaded=True)
    threading.Thread(target=service.serve_forever, daemon=True).start()
    shop.url = f"http://127.0.0.1:{service.port}"
    yield shop
    service.shutdown()


@pytest.fixture
def pay_with_each_client(shop):
    """Each client's name is its key. The function returns their last statuses."""
    for name in ["with-axios.mjs", "with-ky.mjs", "with-got.mjs", "with_urllib3.py"]:
        save_script("callers.md", name)
    # `import` ignores NODE_PATH.
    Path("node_modules").symlink_to(os.environ["NODE_PATH"])

    def pay(client, cents):
        if client in ("urllib3", "requests"):
            program = [sys.executable, "-c", PYTHON, client]
        else:
            program = ["node", "--input-type=module", "-e", NODE, f"with-{client}.mjs"]
        return int(subprocess.check_output([*program, f"{shop.url}/payments", client, cents], timeout=PATIENCE))

    def pay_with_each_client(cents):
        with ThreadPoolExecutor(len(CLIENTS)) as pool:
            return dict(zip(CLIENTS, pool.map(lambda client: pay(client, cents), CLIENTS), strict=True))

    return pay_with_each_client


def test_each_client_follows_a_timeout_and_a_409_to_the_response(shop, pay_with_each_client):
    for name in ["with-axios.mjs", "with-ky.mjs", "with-got.mjs"]:
        replace_once(name, "5000", "1000")
    replace_once("with_urllib3.py", "timeout=5", "timeout=1")
    assert pay_with_each_client("slow") == dict.fromkeys(CLIENTS, 201)
    assert sorted(shop.runs) == sorted(CLIENTS)
    assert [shop.statuses[client][0] for client in CLIENTS] == [409] * len(CLIENTS)


def test_no_client_retries_a_reused_key(shop, pay_with_each_client):
    for client in CLIENTS:
        requests.post(f"{shop.url}/payments", json={"cents": "500"}, headers={"Idempotency-Key": client})
    assert pay_with_each_client("900") == dict.fromkeys(CLIENTS, 409)
    assert shop.statuses == {client: [201, 409] for client in CLIENTS}


@pytest.fixture
def invoice():
    file = Path("invoice.pdf").resolve()
    file.write_bytes(bytes(range(256)) + b"\r\n--\r\n")
    return file


def test_an_upload_from_python_can_be_retried(shop, invoice):
    save_script("callers.md", "upload.py")
    key = str(uuid.uuid7())
    responses = [load("upload").upload(f"{shop.url}/uploads", key, invoice, "ada").json() for _ in range(2)]
    assert (responses, shop.runs) == ([{"upload": 1}] * 2, [(invoice.name, invoice.read_bytes())])


def test_an_upload_with_curl_can_be_retried(shop, invoice):
    save_script("callers.md", "upload.sh")
    command = ["sh", "upload.sh", f"{shop.url}/uploads", str(uuid.uuid7()), invoice]
    responses = [json.loads(subprocess.check_output(command, timeout=PATIENCE)) for _ in range(2)]
    assert (responses, shop.runs) == ([{"upload": 1}] * 2, [(invoice.name, invoice.read_bytes())])


def test_the_usual_uploads_cannot_be_retried(shop, invoice):
    url = f"{shop.url}/uploads"
    for _ in range(2):
        requests.post(url, files={"file": invoice.read_bytes()}, headers={"Idempotency-Key": "requests"})
        subprocess.run(["curl", "-s", url, "-H", "Idempotency-Key: curl", "-F", f"file=@{invoice}"], check=True)
    assert shop.statuses == {"requests": [201, 409], "curl": [201, 409]}

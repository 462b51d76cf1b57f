"""The Django and Flask decorators under gunicorn. The applications are in sites/."""

import http.client
import json
import shutil
import socket
import sqlite3
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path
from types import SimpleNamespace

import pytest
from support import PATIENCE, example, free_port, lose_command, until

from idemd import Executor, MemoryStore
from idemd._http._problems import Problem
from idemd.flask import storage_key

CSRF = {"Cookie": f"csrftoken={'a' * 32}", "X-CSRFToken": "a" * 32}
KEY = storage_key("shop", "ada", "default", "k")
COMMANDS = {
    "django": "gunicorn --no-control-socket django_site:app --bind 127.0.0.1:{}",
    "flask": "gunicorn --no-control-socket flask_site:app --bind 127.0.0.1:{}",
    "django-asgi": "uvicorn django_site:asgi --lifespan off --port {}",
    "fastapi": "uvicorn api:app --port {}",
}
both = pytest.mark.parametrize("name", ["django", "flask"])


@pytest.fixture(scope="module")
def sites(shared_server, tmp_path_factory):
    directory, ports = tmp_path_factory.mktemp("sites"), {name: free_port() for name in COMMANDS}
    shutil.copytree(Path(__file__).parent / "sites", directory, dirs_exist_ok=True)
    for name in ("views.py", "app.py", "api.py"):
        (directory / name).write_text(example(name, shared_server.url).replace("wait=3", "wait=0"))
    with ExitStack() as cleanup:
        for name, command in COMMANDS.items():
            process = subprocess.Popen([sys.executable, "-m", *command.format(ports[name]).split()], cwd=directory)
            cleanup.callback(process.wait, PATIENCE)
            cleanup.callback(process.terminate)
        for port in ports.values():
            until(lambda port=port: socket.create_connection(("127.0.0.1", port)), ConnectionRefusedError).close()
        yield SimpleNamespace(directory=directory, ports=ports)


@pytest.fixture
def site(sites, server):
    def post(name, target, body=b"", key="k", method="POST", headers=CSRF, user="ada"):
        headers = {"Authorization": user, **headers, **({} if key is None else {"Idempotency-Key": key})}
        with closing(http.client.HTTPConnection("127.0.0.1", sites.ports[name], timeout=PATIENCE)) as client:
            client.request(method, target, body, headers)
            response = client.getresponse()
            replayed = response.getheader("Idempotent-Replayed")
            return SimpleNamespace(
                status=response.status, body=response.read(), headers=response.headers, replayed=replayed
            )

    charges = sites.directory / "charges"
    charges.write_text("")
    (sites.directory / "revoked-ada").unlink(missing_ok=True)
    revoke = (sites.directory / "revoked-ada").touch
    return SimpleNamespace(post=post, runs=lambda: len(charges.read_text().split()), revoke=revoke)


def check(response, problem):
    assert (response.status, json.loads(response.body)["detail"]) == (problem.status, problem.detail)


def check_replay(site, *request, status, body=None, **options):
    first, replay = site.post(*request, **options), site.post(*request, **options)
    assert [(each.status, each.replayed) for each in (first, replay)] == [(status, None), (status, "true")]
    assert (first.body, first.headers["Content-Type"]) == (replay.body, replay.headers["Content-Type"])
    assert body in (None, first.body)
    assert site.runs() == 1
    return first, replay


@pytest.mark.parametrize("writer", ["django", "django-asgi", "flask", "fastapi"])
def test_a_record_replays_in_the_other_adapters(site, writer):
    target = "/payments?cents=5" if writer == "fastapi" else "/function/a%2Fb/%c3%a9?q=%c3%a9"
    readers = ["flask"] if writer == "fastapi" else ["django", "django-asgi", "flask"]
    request = {"target": target, "body": b"{}", "headers": CSRF | {"Content-Type": "application/json"}}
    first = site.post(writer, **request)
    for reader in readers:
        replay = site.post(reader, **request)
        assert (replay.status, replay.body, replay.replayed) == (201, first.body, "true")
        assert replay.headers["Location"] == (None if writer == "fastapi" else "/a")
    check(site.post("flask", **request | {"target": target.replace("%2F", "/").replace("=5", "=6")}), Problem.REUSED)
    assert site.runs() == 1


@pytest.mark.parametrize("name", ["django", "flask", "fastapi"])
def test_the_readmes_route_stores_a_decline_and_keeps_a_timeout_pending(site, server, name):
    declines = [site.post(name, "/payments?cents=5", user="empty") for _ in range(2)]
    assert [(each.status, each.replayed) for each in declines] == [(402, None), (402, "true")]
    assert site.post(name, "/payments?cents=5", user="slow").status == 500
    check(site.post(name, "/payments?cents=5", user="slow"), Problem.PENDING)
    assert server.redis.ttl(storage_key("shop", "slow", "default", "k")) > 86_400
    assert site.post(name, "/payments?cents=five", key="other").status in (400, 422)
    assert site.runs() == 1


@both
@pytest.mark.parametrize("route", ["function", "class"])
def test_only_the_listed_headers_are_replayed(site, name, route):
    first, replay = check_replay(site, name, f"/{route}/echo", b"body", status=201, body=b"body")
    assert (first.headers["Set-Cookie"], replay.headers["Set-Cookie"], replay.headers["Link"]) == ("a=1", None, "<a>")
    check(site.post(name, f"/{route}/echo", b"other"), Problem.REUSED)


@both
@pytest.mark.parametrize("kind", ["stream", "file"])
def test_streams_are_stored(site, name, kind):
    check_replay(site, name, f"/function/{kind}", status=200, body=b"ab")


@both
@pytest.mark.parametrize(
    ("kind", "problem"), [("endless", Problem.RESPONSE_TOO_LARGE), ("events", Problem.EVENT_STREAM)]
)
def test_an_unstorable_response_stays_pending(site, name, kind, problem):
    check(site.post(name, f"/function/{kind}"), problem)
    check(site.post(name, f"/function/{kind}"), Problem.PENDING)


@both
def test_invalid_requests_leave_no_record(site, server, name):
    check(site.post(name, "/function/echo", method="GET"), Problem.METHOD)
    check(site.post(name, "/function/echo", key=None), Problem.KEY_MISSING)
    check(site.post(name, "/function/echo", headers=CSRF | {"idempotency-key": "k"}), Problem.KEY_REPEATED)
    check(site.post(name, "/function/echo", headers=CSRF | {"Content-Length": "65537"}), Problem.REQUEST_TOO_LARGE)
    check(site.post(name, "/optional/echo", key=""), Problem.KEY_EMPTY)
    # Such a request needs no principal, but the README's Flask application has a login for all routes.
    user = "ada" if name == "flask" else ""
    assert [site.post(name, "/optional/echo", key=None, user=user).replayed for _ in range(2)] == ["forged"] * 2
    assert (site.runs(), server.redis.dbsize()) == (2, 0)


def test_flask_limits_a_chunked_body(site):
    chunked = CSRF | {"Transfer-Encoding": "chunked"}
    body = b"10001\r\n%s\r\n0\r\n\r\n" % bytes(65537)
    check(site.post("flask", "/function/echo", body, headers=chunked), Problem.REQUEST_TOO_LARGE)
    check_replay(site, "flask", "/function/echo", b"2\r\nab\r\n0\r\n\r\n", headers=chunked, status=201, body=b"ab")


def test_flask_limits_the_files_of_a_chunked_form_that_the_csrf_check_has_parsed(site):
    headers = CSRF | {"Content-Type": "multipart/form-data; boundary=b", "Transfer-Encoding": "chunked"}
    part = b'--b\r\nContent-Disposition: form-data; name="file"; filename="f"\r\n\r\n%s\r\n' % bytes(40000)
    form = part * 2 + b"--b--\r\n"
    body = b"%x\r\n%s\r\n0\r\n\r\n" % (len(form), form)
    check(site.post("flask", "/function/upload", body, headers=headers), Problem.REQUEST_TOO_LARGE)


@pytest.mark.parametrize(("name", "route"), [("django", "function"), ("django", "rest"), ("flask", "function")])
def test_a_form_that_the_csrf_check_has_parsed_is_in_the_fingerprint(site, name, route):
    form = b'--b\r\nContent-Disposition: form-data; name="file"; filename="f"\r\n\r\n%s\r\n--b--\r\n'
    headers = CSRF | {"Content-Type": "multipart/form-data; boundary=b"}
    check_replay(site, name, f"/{route}/upload", form % b"one", headers=headers, status=200, body=b"one")
    check(site.post(name, f"/{route}/upload", form % b"two", headers=headers), Problem.REUSED)


@pytest.mark.parametrize(
    ("name", "target", "status"),
    [
        ("django", "/payments?cents=5", 302),
        ("django", "/class/echo", 302),
    ],
)
def test_a_revoked_login_gets_no_replay(site, server, name, target, status):
    assert site.post(name, target, user="").status == status
    assert site.post(name, target, headers={}).status == 403
    assert (server.redis.dbsize(), site.post(name, target).status) == (0, 201)
    site.revoke()
    assert site.post(name, target).status == status


@pytest.mark.parametrize(
    ("target", "status", "body"),
    [("/function/template", 200, b"filtered"), ("/rest/data", 201, b'{"a":1}')],
)
def test_django_stores_a_deferred_response_after_rendering(site, target, status, body):
    headers = CSRF | {"Content-Type": "application/json"}
    check_replay(site, "django", target, b'{"a": 1}', headers=headers, status=status, body=body)
    check(site.post("django", target, b'{"a": 2}', headers=headers), Problem.REUSED)


@pytest.mark.parametrize("route", ["function", "class", "rest", "enclosed"])
@pytest.mark.parametrize("alias", ["default", "ledger"])
def test_django_commits_before_complete(site, sites, server, route, alias):
    with closing(sqlite3.connect(sites.directory / f"{alias}.db")) as database:
        database.executescript("""
            DROP TABLE IF EXISTS payment; DROP TABLE IF EXISTS customer;
            CREATE TABLE customer (id PRIMARY KEY); INSERT INTO customer VALUES (1);
            CREATE TABLE payment (customer REFERENCES customer DEFERRABLE INITIALLY DEFERRED);
        """)
        assert (site.post("django", f"/{route}/insert-{alias}-2").status, server.state(KEY)) == (500, "pending")
        assert site.post("django", f"/{route}/insert-{alias}-1", key="other").status == 201
        assert database.execute("SELECT * FROM payment").fetchall() == [(1,)]


def test_django_views_keep_their_transactions(site):
    for route, options in [("function", {}), ("optional", {"key": None}), ("class", {"method": "GET"})]:
        assert site.post("django", f"/{route}/atomic", **options).body == b"default ledger"
    assert site.post("django", "/exempt/atomic", key="other").body == b"default"


def test_gevent_patches_a_worker_that_has_already_loaded_the_policy(server, proxy, spawn, tmp_path):
    """Two requests wait for the store's restart. Neither may block the other, or the worker's other greenlets."""

    def send(key):
        client = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
        client.request("POST", "/payments?cents=5", headers={"Authorization": "ada", "Idempotency-Key": key})
        return client

    shutil.copy(Path(__file__).parent / "sites/shop.py", tmp_path)
    code = example("app.py", proxy.url).replace("wait=3", f"wait={PATIENCE}")
    (tmp_path / "app.py").write_text(code)
    port = free_port()
    options = "--no-control-socket", "-k", "gevent", "--preload", "--bind", f"127.0.0.1:{port}"
    spawn(sys.executable, "-m", "gunicorn", *options, "app:app")
    proxy.faults["COMPLETE"] = lose_command
    clients = [until(lambda key=key: send(key), ConnectionRefusedError) for key in "ab"]
    until(lambda: len(set(proxy.owners("COMPLETE"))) == 2 and proxy.actions.count("COMPLETE") > 4)
    server.stop()
    server.start()
    proxy.faults.clear()
    assert [each.getresponse().status for each in [*clients, send("a")]] == [201] * 3
    assert len((tmp_path / "charges").read_text().split()) == 2


def test_a_pause_uses_the_sleep_that_gevent_has_patched(monkeypatch):
    store = MemoryStore()
    once = Executor(store, prefix="t:", hold=1, wait=PATIENCE, repeatable=True)
    with pytest.raises(ZeroDivisionError):
        once.run_once("k", lambda: 1 / 0)
    monkeypatch.setattr("time.sleep", lambda _: store.advance(1))
    assert once.run_once("k", lambda: 1) == 1


TEST_CLIENTS = {
    "fastapi": "",
    "django": """
import django_site, django.test
TestClient = lambda _, headers: django.test.Client(headers=headers)
""",
    "flask": """
from app import app
def TestClient(app, headers):
    client = app.test_client()
    client.environ_base["HTTP_AUTHORIZATION"] = headers["Authorization"]
    return client
""",
}


@pytest.mark.parametrize("name", TEST_CLIENTS)
def test_the_readmes_test_with_each_client(tmp_path, name):
    shutil.copytree(Path(__file__).parent / "sites", tmp_path, dirs_exist_ok=True)
    (tmp_path / "charges").touch()
    (tmp_path / "settings.py").write_text("import idemd\nstore = idemd.MemoryStore()")
    for file in ("views.py", "app.py", "api.py"):
        (tmp_path / file).write_text("import settings\n" + example(file, "URL").replace('"URL"', "settings.store"))
    code = example("test_api.py", "") + TEST_CLIENTS[name] + "test_payments()"
    subprocess.run([sys.executable, "-c", code], cwd=tmp_path, check=True)


@both
def test_frameworks_are_optional(name):
    others = {"django", "flask", "starlette"} - {name}
    code = f"import idemd.{name}, sys; assert not {others} & set(sys.modules)"
    subprocess.run([sys.executable, "-c", code], check=True)

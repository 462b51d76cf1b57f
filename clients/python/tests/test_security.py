"""One server with TLS and the application user of docs/guides/security.md. Its login or rights change in the work."""

import shutil
import subprocess

import pytest
from support import PATIENCE, ROOT, Server, free_port, never

from idemd import Executor, Store, StoreError, UnconfirmedError, UnstorableError


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    directory, tls_port = tmp_path_factory.mktemp("site"), str(free_port())
    subprocess.run([ROOT / "testsuite/clients/make-site", directory, "127.0.0.1"], check=True)
    options = ["--config", directory / "idemd.toml", "--tls-port", tls_port]
    server = Server(directory / "data", *options, username="tester", password="tester")
    server.tls = Store(f"rediss://payments:CHANGE-payments@127.0.0.1:{tls_port}", ssl_ca_certs=directory / "ca.crt")
    server.tls_port = tls_port
    server.site = directory
    yield server
    server.stop()
    shutil.rmtree(directory)


@pytest.fixture
def server(site):
    site.redis.flushall()
    site.redis.acl_load()
    return site


def set_user(server, user, *rules):
    server.redis.execute_command("ACL", "SETUSER", user, *rules)


def lock_out_during_work(server, store, user="payments", reason="invalid username-password"):
    """Returns an executor that repeats the COMPLETE of `payments:k`."""
    once = Executor(store, prefix="payments:", confirm_for=0.001)

    def work():
        set_user(server, user, "resetpass", ">new")
        store.close()
        return 7

    with pytest.raises(UnconfirmedError, match=reason) as raised:
        once.run_once("k", work)
    assert raised.value.value == 7
    return once


def test_complete_is_repeated_after_noauth(server):
    set_user(server, "default", "on", "nopass", "+idem", "~payments:*")
    once = lock_out_during_work(server, Store(server.url), "default", "Authentication required")
    set_user(server, "default", "nopass")
    assert once.idle(PATIENCE)
    assert once.run_once("k", never) == 7


def test_noperm_is_final_and_each_dropped_result_is_logged(server, caplog):
    once = lock_out_during_work(server, server.tls)
    set_user(server, "payments", ">CHANGE-payments", "-idem")
    assert once.idle(PATIENCE)
    set_user(server, "payments", "+idem")
    with pytest.raises(UnstorableError, match="no permissions") as raised:
        once.run_once("other", lambda: set_user(server, "payments", "-idem") or 7)
    assert (raised.type, raised.value.value) == (UnstorableError, 7)
    assert caplog.text.count("may have run it too: the server refused COMPLETE") == 2


def test_a_result_whose_record_was_deleted_is_logged(server, caplog):
    once = lock_out_during_work(server, server.tls)
    server.redis.delete("payments:k")
    set_user(server, "payments", ">CHANGE-payments")
    assert once.idle(PATIENCE)
    assert "may have run it too: the record has expired, or was deleted" in caplog.text


def test_a_result_that_expires_without_a_login_is_logged(server, caplog):
    once = lock_out_during_work(server, server.tls)
    once._attempts.confirmer.waiting()[0].deadline = 0
    assert once.idle(PATIENCE)
    assert "may have run it too: COMPLETE was not sent" in caplog.text


@pytest.mark.parametrize("option", ["ssl_ca_certs", "ssl_certfile", "ssl_keyfile"])
def test_a_missing_tls_file_is_named(option, tmp_path):
    with pytest.raises(ValueError, match=f"{option}: .*absent"):
        Store("rediss://localhost", **{option: tmp_path / "absent"})


@pytest.mark.parametrize("option", ["ssl_ca_certs", "ssl_certfile", "ssl_keyfile"])
def test_a_tls_file_in_utf_16_is_named(server, option, tmp_path):
    (path := tmp_path / "wide").write_text((server.site / "node.key").read_text(), encoding="utf-16")
    for url, options in [("rediss://localhost", {option: path}), (f"rediss://localhost?{option}={path}", {})]:
        with pytest.raises(ValueError, match=f"{option}: .*wide.*UTF-8"):
            Store(url, **options)


@pytest.mark.parametrize("newline", ["\n", "\r\n"])
def test_tls_files_may_have_byte_order_marks(server, newline, tmp_path):
    def join(name, *parts):
        text = "".join("\ufeff" + (server.site / part).read_text() for part in parts)
        (tmp_path / name).write_text(text.rstrip(), newline=newline)
        return tmp_path / name

    url = f"rediss://payments:CHANGE-payments@127.0.0.1:{server.tls_port}"
    # The only CA comes last, so the handshake fails if OpenSSL skips a later section.
    files = {"ssl_ca_certs": join("ca", "node.key", "ca.crt"), "ssl_certfile": join("chain", "node.crt", "ca.crt")}
    store = Store(url, **files, ssl_keyfile=join("key", "node.key"))
    assert Executor(store, prefix="payments:").run_once("k", lambda: 7) == 7


def test_errors_name_the_next_step(server):
    login = "redis://payments:CHANGE-payments@"
    for store, advice in [
        (f"{login}127.0.0.1:{server.tls_port}", "use rediss://"),
        (f"redis://127.0.0.1:{server.tls_port}", "use rediss://"),
        (server.tls, "key pattern that matches the prefix"),
    ]:
        with pytest.raises(StoreError, match=advice):
            Executor(store, prefix="other:", retry_for=0).run_once("k", never)

"""The settings of docs/guides/redis-driver.md against resends. Each fault also runs without those settings."""

import subprocess
from contextlib import closing

import pytest
import redis
from support import PATIENCE, until

from guides import load, replace_once, save, save_script
from relay import Relay

KEY = "pay:17"
CREDIT = f'credit("{KEY}", "fingerprint", "owner")'
ONCE = 'server.call("ONCE", "welcome", 600000)'


def run_ioredis(relay, call, *, has_settings):
    """Returns the call's value as text, or `error`."""
    save_script("redis-driver.md", "credit.cjs")
    replace_once("credit.cjs", "redis://127.0.0.1:7379", relay.url)
    if not has_settings:
        replace_once("credit.cjs", "autoResendUnfulfilledCommands: false,", "")
        replace_once("credit.cjs", "retryStrategy: null", "")
    program = f"""
        const {{ server, credit }} = require("./credit.cjs");
        {call}.catch(() => "error").then(console.log).finally(() => process.exit());
    """
    with closing(relay):
        printed = subprocess.check_output(["node", "-e", program], text=True, timeout=PATIENCE)
    assert relay.has_cut
    return printed.strip()


@pytest.fixture
def balance(server):
    server.redis.execute_command("IDEM", KEY, "BEGIN", "fingerprint", "owner", 600_000)
    return lambda: int(server.redis.get("balance:ada") or 0)


def test_the_transaction_pays_only_for_the_pending_record_of_its_owner(server, balance):
    save_script("redis-driver.md", "credit.cjs")
    replace_once("credit.cjs", "redis://127.0.0.1:7379", server.url)
    program = f"""
        const {{ server, credit }} = require("./credit.cjs");
        for (const owner of ["another", "owner", "owner"]) console.log(await credit("{KEY}", "fingerprint", owner));
        server.disconnect();
    """
    printed = subprocess.check_output(["node", "-e", f"(async () => {{ {program} }})()"], text=True, timeout=PATIENCE)
    assert (printed.split(), balance()) == (["false", "true", "false"], 100)


@pytest.mark.parametrize(("has_settings", "outcome"), [(True, ("error", 100)), (False, ("true", 200))])
def test_the_reply_of_exec_is_lost(server, balance, has_settings, outcome):
    relay = Relay(server, "EXEC", lambda: until(balance))
    assert (run_ioredis(relay, CREDIT, has_settings=has_settings), balance()) == outcome


@pytest.mark.parametrize(("has_settings", "outcome"), [(True, ("error", 0)), (False, ("true", 100))])
def test_the_connection_breaks_before_multi_while_the_record_is_aborted(server, balance, has_settings, outcome):
    def abort():
        server.redis.execute_command("IDEM", KEY, "ABORT", "fingerprint", "owner")

    relay = Relay(server, "INSPECT", abort, delivers_reply=True)
    assert (run_ioredis(relay, CREDIT, has_settings=has_settings), balance()) == outcome


@pytest.mark.parametrize(("has_settings", "outcome"), [(True, "error"), (False, "0")])
def test_ioredis_loses_the_reply_of_once(server, has_settings, outcome):
    assert run_ioredis(Relay(server, "ONCE", lambda: None), ONCE, has_settings=has_settings) == outcome


def test_redis_py_reports_a_lost_reply_of_once(server):
    with closing(Relay(server, "ONCE", lambda: None)) as relay:
        save("redis-driver.md", "once.py", relay)
        once = load("once")
        once.DEPLOYMENT = server.redis.execute_command("DEPLOYMENT").decode()
        with once.server, pytest.raises(redis.ConnectionError):
            once.server.execute_command("ONCE", "welcome", 600_000)
    assert server.redis.exists("welcome")


def test_redis_py_resends_once_by_default(server):
    with closing(Relay(server, "ONCE", lambda: None)) as relay, redis.Redis("127.0.0.1", relay.port) as client:
        assert client.execute_command("ONCE", "welcome", 600_000) == 0

"""docs/guides/queue-worker.md, with a shorter delay and other limits on the attempts."""

import json
import re
import subprocess
import sys
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from support import PATIENCE, ROOT, Proxy, lose_command, until

from guides import DAY, load, replace_once, run_until_killed, running, save
from provider import OUTAGE, charge, charges, fingerprint, new_order

KEY = "shop:charge:17"
# The guide asks for pika 1.
pytestmark = pytest.mark.filterwarnings("ignore:BlockingConnection is deprecated")


def set_constant(file, name, value):
    code, count = re.subn(rf"^{name} = \w+", f"{name} = {value}", Path(file).read_text(), flags=re.MULTILINE)
    assert count == 1
    Path(file).write_text(code)


@pytest.fixture
def queues(server, amqp_url, monkeypatch):
    monkeypatch.setenv("AMQP_URL", amqp_url)
    save("queue-worker.md", "queues.py", server)
    save("queue-worker.md", "worker.py", server)
    set_constant("queues.py", "RETRY_DELAY_MS", 50)
    # Only errors that a retry cannot fix reach the dead letters, however slow the machine is.
    set_constant("worker.py", "ATTEMPTS_MAX", 1_000_000)
    queues = load("queues")
    yield queues
    for queue in ["charges.retry", "charges", "charges.dead"]:
        queues.channel.queue_delete(queue)
    queues.channel.connection.close()


def worker():
    return running(sys.executable, "worker.py")


def next_dead_letter(queues):
    """Returns the name of the error, and the body."""

    def poll():
        delivery, properties, body = queues.channel.basic_get("charges.dead", auto_ack=True)
        return delivery and (properties.headers["error"].partition("(")[0], body.decode())

    return until(poll)


def test_the_worker_prints_what_the_page_shows(server, queues):
    for block in ["provider.py", "send.py"]:
        save("queue-worker.md", block, server)
    subprocess.run([sys.executable, "send.py"], check=True, timeout=PATIENCE)
    with open("printed", "w") as printed, running(sys.executable, "-u", "worker.py", stdout=printed):
        assert next_dead_letter(queues)[0] == "ConflictError"
    assert f"```text\n{Path('printed').read_text()}```" in (ROOT / "docs/guides/queue-worker.md").read_text()


@pytest.mark.parametrize("moment", ["before_charge", "after_charge"])
def test_the_order_of_a_killed_worker_is_charged_once(server, queues, moment):
    queues.publish("charges", json.dumps(new_order()))
    run_until_killed(moment, "worker.py")
    with worker(), worker():
        until(lambda: queues.channel.queue_declare("charges.retry", passive=True).method.message_count)
        server.end_hold(KEY)
        until(lambda: server.state(KEY) == "completed")
    assert len(charges()) == 1


def test_duplicates_and_declines_finish_and_bad_messages_become_dead_letters(queues):
    paid, declined, forgotten = new_order(), new_order("18", card_token="empty"), new_order("19", age_seconds=30 * DAY)
    charge(forgotten)
    for order in [paid, declined, forgotten] * 2:
        queues.publish("charges", json.dumps(order))
    with worker():
        for error, body in [
            ("ConflictError", json.dumps(paid | {"cents": 900})),
            ("InvalidError", json.dumps(paid | {"id": ""})),
            ("InvalidError", json.dumps(paid | {"created_at": None})),
            ("InvalidError", "not JSON"),
        ]:
            queues.publish("charges", body)
            assert next_dead_letter(queues) == (error, body)
    assert [len(charges(key)) for key in ["17", "18", "19"]] == [1, 1, 1]


def test_a_dead_letter_of_a_long_outage_can_be_published_again(server, queues):
    set_constant("worker.py", "ATTEMPTS_MAX", 3)
    body = json.dumps(new_order())
    OUTAGE.touch()
    with worker():
        queues.publish("charges", body)
        assert next_dead_letter(queues) == ("Unreachable", body)
        OUTAGE.unlink()
        queues.publish("charges", body)
        until(lambda: server.state(KEY) == "completed")
    assert len(charges()) == 1


@contextmanager
def order_waits_with(error, queues):
    """A worker that allows only one attempt meets the error, and then meets it or a hold twice more."""
    set_constant("worker.py", "ATTEMPTS_MAX", 1)
    queues.publish("charges", json.dumps(new_order()))
    with open("printed", "w") as printed, running(sys.executable, "-u", "worker.py", stdout=printed):
        until(lambda: Path("printed").read_text().count("attempt 1 failed") >= 3)
        assert Path("printed").read_text().startswith(f"attempt 1 failed: {error}")
        yield
        until(lambda: "done:" in Path("printed").read_text())
    assert len(charges()) == 1
    assert not queues.channel.basic_get("charges.dead")[0]


def test_a_hold_uses_up_no_attempt(server, queues):
    server.redis.execute_command("IDEM", KEY, "BEGIN", fingerprint(new_order()), "dead", 600_000, "HOLD", 600_000)
    with order_waits_with("PendingError", queues):
        server.end_hold(KEY)


def test_an_outage_of_idemd_uses_up_no_attempt(server, queues):
    replace_once("worker.py", "prefix=", "retry_for=0, prefix=")
    server.stop()
    with order_waits_with("StoreError", queues):
        server.start()


def test_an_unconfirmed_result_uses_up_no_attempt(server, queues):
    with closing(Proxy(server)) as proxy:
        save("queue-worker.md", "worker.py", proxy)
        replace_once("worker.py", "prefix=", "confirm_for=0.1, prefix=")
        proxy.faults["COMPLETE"] = lose_command
        with order_waits_with("UnconfirmedError", queues):
            proxy.faults.clear()


def test_an_order_that_stays_abandoned_uses_up_its_attempts(server, queues):
    set_constant("worker.py", "ATTEMPTS_MAX", 3)
    body = json.dumps(new_order())
    server.abandon(KEY, fingerprint(new_order()))
    replace_once("worker.py", "else RunAgain()", "else None")
    with worker():
        queues.publish("charges", body)
        assert next_dead_letter(queues) == ("AbandonedError", body)


def test_a_dead_letter_survives_being_looked_at(queues):
    queues.publish("charges.dead", "order")
    for _ in range(25):
        delivery = until(lambda: queues.channel.basic_get("charges.dead")[0])
        queues.channel.basic_reject(delivery.delivery_tag, requeue=True)

"""The campaign of docs/guides/batches.md, through two kills, a SIGTERM and a restart of idemd.

With IDEM_LONG=1, it has 100,000 mails and runs as printed. Otherwise it has 600, and a short hold.
"""

import signal
import subprocess
import sys
import time
from pathlib import Path

from support import LONG, until

from guides import running, save

MAILS = 100_000 if LONG else 600
TIMEOUT = 550 if LONG else 120

# Each send takes a moment before and after its effect, so that a signal interrupts some on either side.
SHOP = f"""
import random, time
from pathlib import Path
from types import SimpleNamespace

def note(name, line):
    with open(name, "a") as file:
        file.write(line + "\\n")

class Provider:
    class TryLater(Exception): pass
    class Rejected(Exception): pass

    def send(self, to, reference, timeout):
        time.sleep({0.002 if LONG else 0.02})
        if random.random() < {0.005 if LONG else 0.03}:
            note("451.txt", reference)
            raise self.TryLater
        if "@" not in to:
            raise self.Rejected
        note("sent.txt", reference)
        time.sleep({0.002 if LONG else 0.02})

    def has_sent(self, reference):
        note("searches.txt", reference)
        return reference in Path("sent.txt").read_text().split()

provider = Provider()
recipients = {{str(id): f"{{id}}@example.com" if id % 100 else "nobody" for id in range({MAILS})}}
for customer in Path("unsubscribed.txt").read_text().split():
    del recipients[customer]
campaign = SimpleNamespace(id="spring", created_at=Path(__file__).stat().st_mtime, recipients=recipients)
"""


def lines(name):
    return Path(name).read_text().split()


def wait_for_sent(count, worker):
    """A large campaign needs longer than one wait of `until`."""
    deadline = time.monotonic() + TIMEOUT
    while len(lines("sent.txt")) < count:
        assert worker.poll() is None, "the campaign has ended before its fault"
        assert time.monotonic() < deadline, "the campaign is stuck"
        time.sleep(0.2 if LONG else 0.005)


def unfinished_customers(server):
    cursor, customers = 0, set()
    while True:
        cursor, records = server.redis.execute_command("IDEMSCAN", cursor, "COUNT", 10_000)
        customers |= {key.decode().rpartition(":")[2] for _, key, *_ in records}
        if cursor == b"0":
            return sorted(customers)


def test_every_mail_is_sent_once_and_nothing_stays_abandoned(server):
    save("batches.md", "campaign.py", server)
    if not LONG:
        program = Path("campaign.py").read_text()
        for printed, short in [("retention=7", "hold=4, retention=7"), ("sleep(60)", "sleep(4)")]:
            assert program.count(printed) == 1
            program = program.replace(printed, short)
        Path("campaign.py").write_text(program)
    Path("shop.py").write_text(SHOP)
    Path("sent.txt").touch()
    Path("unsubscribed.txt").touch()

    for fifth, stop in enumerate([signal.SIGKILL, signal.SIGTERM, signal.SIGKILL], start=1):
        with running(sys.executable, "campaign.py", stop=stop) as worker:
            wait_for_sent(fifth * MAILS // 5, worker)
        assert worker.returncode == -stop
    # No call returns to these operations, so only the sweep can end them.
    unsubscribed = set(unfinished_customers(server)[1::2])
    Path("unsubscribed.txt").write_text(" ".join(unsubscribed))
    with (
        Path("log.txt").open("w") as log,
        running(sys.executable, "campaign.py", stdout=subprocess.PIPE, stderr=log) as worker,
    ):
        wait_for_sent(4 * MAILS // 5, worker)
        server.stop()
        until(lambda: f"127.0.0.1:{server.port}" in Path("log.txt").read_text())
        server.start()
        output = worker.communicate(timeout=TIMEOUT)[0].decode()

    print(f"{len(lines('451.txt'))} answers 451, {len(lines('searches.txt'))} searches, {output.count('swept')} swept")
    assert unsubscribed and all(f"swept {customer}: completed" in output for customer in unsubscribed)
    recipients = set(map(str, range(MAILS))) - unsubscribed
    valid = {customer for customer in recipients if int(customer) % 100}
    assert output.splitlines()[-1] == f"{len(valid)} done, {len(recipients - valid)} refused, 0 unknown"
    sent = [reference.removeprefix("spring/") for reference in lines("sent.txt")]
    assert len(sent) == len(set(sent)) and set(sent) - unsubscribed == valid
    assert lines("451.txt") and lines("searches.txt")
    assert server.redis.info()["idem_pending_records"] == 0

"""A pair under load goes through every change of its roles, and no order is charged twice.

The workers and the backup get both addresses once, and the two configuration files never change. The workers pass no
`created_at`, so only the pair's records prevent a second charge. After each fault, the operator follows only status.
The servers have only their directory, their port, their name and small segments. `-s` prints the operator's steps.
"""

import json
import os
import random
from contextlib import ExitStack

import pytest
from support import LONG, free_port, until

from pair.machines import Backup, Machine, run
from pair.on_call import Operator
from pair.shop import Shop

ROUNDS = 3 if LONG else 1
ORDERS_PER_WORKER = 25 if LONG else 5
"""Each worker charges at least this many orders between two faults."""


class Pair:
    def __init__(self, cleanup, seed):
        self.machines = first, second = Machine("a"), Machine("b")
        self.addresses = [first.address, second.address]
        self.configs = self.read_configs()
        run("walctl", "init", first.directory)
        run("walctl", "init", second.directory, "--replicaof", first.address)
        for machine in self.machines:
            cleanup.callback(machine.stop)
            machine.start()
        self.shop = Shop(seed)
        self.operator = Operator(self.machines, self.shop)
        self.operator.follow_status()
        self.backup = cleanup.enter_context(Backup(self.addresses).supervised())
        cleanup.enter_context(self.shop.open([f"redis://{address}" for address in self.addresses]))

    def read_configs(self):
        return [(machine.config.read_text(), machine.config.stat().st_mtime_ns) for machine in self.machines]

    def roles(self):
        primary = self.operator.primary()
        [replica] = [machine for machine in self.machines if machine is not primary]
        return primary, replica


@pytest.fixture
def pair():
    seed = int(os.environ.get("IDEM_SEED", random.randrange(2**32)))
    print(f"IDEM_SEED={seed}")
    with ExitStack() as cleanup:
        yield Pair(cleanup, seed)


def planned_switch(pair, primary, replica):
    shop = pair.shop
    shop.wait_until_acknowledged()
    rejections_before, resolved_before = len(shop.rejections), len(shop.resolved)
    with shop.payments_running():
        # A stalled machine can exceed the switch's pause. Its help then says to run the command again.
        switch = ["idemctl", "failover", ",".join(pair.addresses), "--to", replica.address]
        until(lambda: run(*switch, exit_codes=(0, 2)).returncode == 0)
        pair.operator.steps.append("idemctl failover")
        assert pair.operator.primary() is replica
    shop.wait_until_acknowledged()
    pair.operator.follow_status()

    # Node does not wait for the other worker's payment of the same order.
    errors = [each for each in shop.rejections[rejections_before:] if not each.error.startswith("PendingError")]
    assert errors == []
    assert shop.resolved[resolved_before:] == []
    assert replica.info()["idem_abandoned_records"] == 0
    assert pair.operator.steps == ["idemctl failover"]


def reboot_of_the_primary(pair, primary, replica):
    reboot(pair, primary)
    assert pair.operator.primary() is primary


def reboot_of_the_replica(pair, primary, replica):
    reboot(pair, replica)
    assert pair.operator.primary() is primary


def reboot(pair, machine):
    with pair.shop.payments_running():
        machine.stop()
    machine.start()
    pair.operator.follow_status()
    assert pair.operator.steps == []


def loss_of_the_primarys_disk(pair, primary, replica):
    with pair.shop.payments_running():
        primary.stop()
    primary.replace_disk()
    pair.operator.follow_status()
    assert pair.operator.steps == ["promote", "start empty"]
    assert pair.operator.primary() is replica


def loss_of_the_replicas_disk(pair, primary, replica):
    with pair.shop.payments_running():
        replica.stop()
    replica.replace_disk()
    pair.operator.follow_status()
    assert pair.operator.steps == ["start empty"]
    assert pair.operator.primary() is primary


def death_of_a_primary_that_has_served_alone(pair, primary, replica):
    """The primary's machine returns only after the promotion, and its server stays stopped."""
    replica.stop()
    primary.ask("CONFIG", "SET", "sync-replicas", 0)
    pair.operator.has_served_alone = primary
    pair.shop.sell(ORDERS_PER_WORKER)
    primary.stop()
    primary.is_reachable = False
    replica.start()
    pair.operator.follow_status(until=lambda status: status["primary"] == replica.address)
    primary.is_reachable = True
    pair.operator.follow_status()
    assert pair.operator.steps == ["pause the workers", "promote", "start empty", "merge", "resume the workers"]
    assert pair.operator.merges == [[]]


def second_replica_joins_and_is_retired(pair, primary, replica):
    second = Machine(f"c{len(pair.shop.orders)}")
    run("walctl", "init", second.directory, "--replicaof", primary.address)
    try:
        with pair.shop.payments_running():
            second.start()
            second.stop()
        second.start()
        until(lambda: second.info().get("replica_is_counted"))
        assert primary.info()["sync_replicas"] == 2
        pair.shop.sell(ORDERS_PER_WORKER)
    finally:
        second.stop()
    until(lambda: primary.info()["connected_slaves"] == 1)
    primary.ask("CONFIG", "SET", "sync-replicas", 1)
    pair.operator.follow_status()
    assert pair.operator.steps == []


def return_of_the_old_primary(pair, primary, replica):
    """Both machines lose power, and the primary's returns only after the promotion."""
    with pair.shop.payments_running():
        replica.freeze()
        lsn = primary.info()["wal_lsn"]
    # The primary now logs results that the replica never gets, unless a stall lets it drop the replica first.
    until(lambda: (info := primary.info())["wal_synced_lsn"] > lsn or info["sync_replicas_missing"])
    primary.stop()
    primary.is_reachable = False
    replica.stop()
    replica.start()
    pair.operator.follow_status(until=lambda status: status["primary"] == replica.address)
    assert pair.operator.steps == ["promote"]

    primary.is_reachable = True
    primary.start()
    wait_until_the_workers_have_asked(primary)
    pair.operator.follow_status()
    assert pair.operator.followed == ["no-primary", "several-primaries"]
    # Status asks for no merge if a stall has kept the primary from logging those results.
    assert pair.operator.merges in ([[]], [])
    assert pair.operator.primary() is replica


def old_snapshot_at_the_own_address(pair, primary, replica):
    revert_to_a_snapshot(pair, primary)
    primary.start()
    wait_until_the_workers_have_asked(primary)
    replace_the_outdated_primary(pair, replica)


def old_snapshot_at_a_temporary_address(pair, primary, replica):
    revert_to_a_snapshot(pair, primary)
    port = free_port()
    primary.start(temporary_port=port)
    # Status names the REPLICAOF that gives the replica that address.
    replace_the_outdated_primary(pair, replica, ["disconnected"])
    assert primary.address in pair.addresses


def revert_to_a_snapshot(pair, primary):
    snapshot = primary.snapshot(f"snapshot-{len(pair.shop.orders)}")
    paid = pair.shop.sell(ORDERS_PER_WORKER)
    with pair.shop.payments_running():
        primary.stop()
    primary.replace_disk(snapshot)
    records = map(json.loads, run("walctl", "dump", "--json", snapshot).stdout.splitlines())
    lost = {f"shop:charge:{key}" for key in paid} - {record.get("key") for record in records}
    assert len(lost) == len(paid) >= ORDERS_PER_WORKER


def replace_the_outdated_primary(pair, replica, earlier_problems=()):
    pair.operator.follow_status()
    assert pair.operator.followed == [*earlier_problems, "ahead"]
    assert pair.operator.primary() is replica


def wait_until_the_workers_have_asked(outdated):
    """A person is slower than the test's operator, so the workers would find the outdated primary first."""
    until(lambda: not outdated.info()["loading"])

    def searches():
        stats = outdated.ask("INFO", "commandstats")
        return sum(each["calls"] for name, each in stats.items() if name.startswith("cmdstat_sentinel"))

    before = searches()
    until(lambda: searches() >= before + 10)


def charged_twice(shop):
    return [key for key, receipts in shop.charges().items() if len(receipts) > 1]


SCENARIOS = [
    planned_switch,
    reboot_of_the_primary,
    reboot_of_the_replica,
    loss_of_the_primarys_disk,
    loss_of_the_replicas_disk,
    death_of_a_primary_that_has_served_alone,
    second_replica_joins_and_is_retired,
    return_of_the_old_primary,
    old_snapshot_at_the_own_address,
    old_snapshot_at_a_temporary_address,
]


def test_no_order_is_charged_twice(pair):
    shop, operator = pair.shop, pair.operator
    shop.sell(ORDERS_PER_WORKER)
    for scenario in SCENARIOS * ROUNDS:
        primary, replica = pair.roles()
        pair.backup.wait_until_current(primary)
        operator.steps, operator.followed, operator.merges = [], [], []
        scenario(pair, primary, replica)
        # Only a primary that was reverted no longer has the log that its replica has left.
        is_reverted = scenario in (old_snapshot_at_the_own_address, old_snapshot_at_a_temporary_address)
        assert is_reverted or not any(operator.merges)
        print(f"{scenario.__name__}: {len(operator.steps)} steps {operator.steps}")
        shop.sell(ORDERS_PER_WORKER)
        assert charged_twice(shop) == []

    shop.deliver_all_again()
    assert charged_twice(shop) == []
    charges = shop.charges()
    assert charges.keys() == shop.orders.keys()
    wrong = {key: acks for key, acks in shop.receipts.items() if any([each] != charges[key] for _, each in acks)}
    assert wrong == {}
    assert [each for each in shop.rejections if not each.is_retryable] == []
    assert [name for name, worker in shop.workers.items() if worker.poll() is not None] == []

    primary, replica = pair.roles()
    assert primary.info()["idem_pending_records"] == 0
    for copy in [replica, pair.backup]:
        diff = ["walctl", "diff", "--exact", primary.directory, copy.directory]
        until(lambda diff=diff: run(*diff, exit_codes=range(256)).returncode == 0)
    assert pair.read_configs() == pair.configs
    print(f"{len(shop.orders)} orders, {len(shop.resolved)} resolved; the backup exited with {pair.backup.exit_codes}")

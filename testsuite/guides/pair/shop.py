"""The queue and the payment provider, which both workers reach over HTTP.

The queue delivers each order to both workers until each has acknowledged it, and keeps delivering paid orders again.
The provider never deduplicates, so a record that the pair has lost shows as a second charge.
"""

import json
import random
import signal
import sys
import threading
import time
from collections import Counter, defaultdict, deque
from contextlib import ExitStack, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import cycle
from pathlib import Path
from typing import NamedTuple

from support import PATIENCE, until

import provider
from guides import running

HERE = Path(__file__).parent
WORKERS = {"python": [sys.executable, HERE / "worker.py"], "node": ["node", HERE / "worker.js"]}
HELD_PER_WORKER = 2
# A held payment blocks a consumer of each worker, and the other consumers continue the load.
CONSUMERS = 2 * HELD_PER_WORKER + 2
# A faster worker gets no new order while the other one has this many duplicates to handle.
BACKLOG_MAX = 10
# These delays only limit the load. No assertion depends on them.
DELIVERY_SECONDS = 0.02
RETRY_SECONDS = 0.2
# An operation that a fault has left pending reaches the resolver only after the default hold.
HOLD_SECONDS = 60


class Rejection(NamedTuple):
    worker: str
    key: str
    error: str
    is_retryable: bool


class Shop:
    def __init__(self, seed):
        self.orders = {}
        self.receipts = defaultdict(list)
        """The worker and the receipt of each acknowledgement, by key."""
        self.rejections = []
        self.resolved = []
        """The keys about which a resolver has asked."""
        self.workers = {}
        self._random = random.Random(seed)
        self._changed = threading.Condition()
        self._queues = {worker: deque() for worker in WORKERS}
        self._retries = {worker: deque() for worker in WORKERS}
        self._turns = {worker: cycle(["paid", "new", "queued", "queued"]) for worker in WORKERS}
        self._unacknowledged = 0
        self._charges_by_worker = Counter()
        self._is_selling = True
        self._is_stopped = False
        self._held = None

    @contextmanager
    def open(self, urls):
        """Starts the workers. Nothing restarts them, or gives them another address."""
        with _Http(self) as http, ExitStack() as workers:
            threading.Thread(target=http.serve_forever).start()
            try:
                for name, command in WORKERS.items():
                    self.workers[name] = workers.enter_context(running(*command, http.server_port, CONSUMERS, *urls))
                yield self
            finally:
                workers.close()
                with self._changing():
                    self._is_stopped, self._held = True, None
                http.shutdown()

    def pause_workers(self):
        for worker in self.workers.values():
            worker.send_signal(signal.SIGSTOP)

    def resume_workers(self):
        for worker in self.workers.values():
            worker.send_signal(signal.SIGCONT)

    @contextmanager
    def payments_running(self):
        """Withholds the provider's answer to some charges of each worker until the block ends. Yields their keys."""
        held = {worker: [] for worker in WORKERS}
        with self._changing():
            self._held = held
        until(lambda: all(len(keys) == HELD_PER_WORKER for keys in held.values()))
        keys = [key for keys in held.values() for key in keys]
        yield keys
        assert [key for key in keys if key in self.receipts] == [], "these payments have ended too early"
        with self._changing():
            self._held = None

    def sell(self, count):
        """Waits until each worker has charged `count` more orders. Returns the keys that are new and paid since now."""
        with self._changed:
            old, charges = set(self.orders), self._charges_by_worker.copy()
            self._wait(lambda: all(self._charges_by_worker[each] >= charges[each] + count for each in WORKERS))
            self._wait(lambda: len(self.receipts.keys() - old) >= count)
            return self.receipts.keys() - old

    def wait_until_acknowledged(self):
        """Waits until both workers have acknowledged each order that exists now."""
        with self._changed:
            keys = list(self.orders)
            self._wait(lambda: all({each for each, _ in self.receipts.get(key, [])} == set(WORKERS) for key in keys))

    def deliver_all_again(self):
        """Ends the sale, and waits until both workers have acknowledged one more delivery of every order."""
        with self._changing():
            self._is_selling = False
            self._wait(lambda: self._unacknowledged == 0)
            for key in self.orders:
                self._enqueue(key, WORKERS)
            self._changed.notify_all()
            self._wait(lambda: self._unacknowledged == 0)

    def charges(self):
        """Returns the provider's receipts for each key."""
        found = defaultdict(list)
        with self._changed:
            for line in provider.LEDGER.read_text().splitlines():
                receipt = json.loads(line)
                found[receipt["order"]].append(receipt)
        return found

    # The workers call the next five methods.

    def deliver(self, worker):
        if self._is_selling or self._retries[worker]:
            time.sleep(DELIVERY_SECONDS)
        with self._changing():
            queue, retries = self._queues[worker], self._retries[worker]
            if retries and (retries[0][0] <= time.monotonic() or not self._is_selling):
                return self.orders[retries.popleft()[1]]
            if self._is_selling:
                turn = next(self._turns[worker])
                if turn == "new" and all(len(self._queues[other]) < BACKLOG_MAX for other in _others(worker)):
                    return self._new_order(worker)
                if self.receipts and (turn == "paid" or not queue):
                    self._unacknowledged += 1
                    return self.orders[self._random.choice(list(self.receipts))]
                if not queue:
                    return self._new_order(worker)
            self._changed.wait_for(lambda: queue or self._is_stopped)
            return self.orders[queue.popleft()] if queue else None

    def ack(self, worker, order, receipt):
        with self._changing():
            self.receipts[order["id"]].append((worker, receipt))
            self._unacknowledged -= 1

    def reject(self, worker, order, error, is_retryable):
        with self._changing():
            self.rejections.append(Rejection(worker, order["id"], error, is_retryable))
            self._retries[worker].append((time.monotonic() + RETRY_SECONDS, order["id"]))

    def charge(self, worker, order):
        with self._changing():
            receipt = provider.charge(order)
            self._charges_by_worker[worker] += 1
            if (held := self._held) and len(held[worker]) < HELD_PER_WORKER:
                held[worker].append(order["id"])
                self._changed.wait_for(lambda: self._held is not held)
            return receipt

    def find_charge(self, worker, order):
        with self._changed:
            self.resolved.append(order["id"])
            return provider.find_charge(order["id"])

    def _new_order(self, worker):
        key = str(len(self.orders))
        self.orders[key] = {"id": key, "card_token": "visa", "cents": 500}
        self._unacknowledged += 1
        self._enqueue(key, _others(worker))
        return self.orders[key]

    def _enqueue(self, key, workers):
        for worker in workers:
            self._queues[worker].append(key)
            self._unacknowledged += 1

    @contextmanager
    def _changing(self):
        with self._changed:
            yield
            self._changed.notify_all()

    def _wait(self, condition):
        is_true = self._changed.wait_for(condition, HOLD_SECONDS + PATIENCE)
        assert is_true, f"the workers make no progress; their last errors are {self.rejections[-5:]}"


def _others(worker):
    return WORKERS.keys() - {worker}


class _Http(ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self, shop):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.shop = shop


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        # The end of the test kills the workers in the middle of their requests.
        with suppress(ConnectionError, json.JSONDecodeError):
            arguments = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))))
            reply = json.dumps(getattr(self.server.shop, self.path[1:])(**arguments))
            self.wfile.write(f"HTTP/1.0 200 OK\r\nContent-Length: {len(reply)}\r\n\r\n{reply}".encode())

"""The worker of clients/python/README.md. Its arguments are the shop's port, its consumers, and both servers' URLs."""

import json
import sys
from http.client import HTTPConnection
from threading import Thread

from idemd import Completed, Executor, RunAgain, Store, digest, is_retryable

port, consumers, *urls = sys.argv[1:]
once = Executor(Store(urls, cluster_name="idem"), prefix="shop:charge:", retention=7 * 86_400)


def shop(action, **arguments):
    connection = HTTPConnection("127.0.0.1", int(port))
    connection.request("POST", f"/{action}", json.dumps({"worker": "python", **arguments}).encode())
    with connection.getresponse() as response:
        return json.load(response)


def ask_bank(abandoned, order):
    receipt = shop("find_charge", order=order)
    return Completed(receipt) if receipt else RunAgain()


def fingerprint(order):
    return digest([order["card_token"], order["cents"]])


@once.task("{order[id]}", fingerprint=fingerprint, resolve_abandoned=ask_bank)
def pay(order):
    return shop("charge", order=order)


def consume():
    while True:
        order = shop("deliver")
        try:
            receipt = pay(order)
        except Exception as error:
            shop("reject", order=order, error=f"{type(error).__name__}: {error}", is_retryable=is_retryable(error))
        else:
            shop("ack", order=order, receipt=receipt)


for _ in range(int(consumers)):
    Thread(target=consume).start()

"""redis-py's cluster client behind the command line of clients/examples."""

import itertools
import os
import sys
import time
import uuid

import redis
from redis.backoff import NoBackoff
from redis.cluster import ClusterNode
from redis.retry import Retry

nodes = [ClusterNode(*node.split(":")) for node in os.environ["IDEMD_NODES"].split(",")]
login = {"username": os.getenv("IDEMD_USER"), "password": os.getenv("IDEMD_PASSWORD")}
# The client's own retries are off, because a resent ONCE or LIMIT would take effect twice.
options = {"socket_timeout": 3, "socket_connect_timeout": 3, "retry": Retry(NoBackoff(), 0)}
client = redis.RedisCluster(startup_nodes=nodes, decode_responses=True, **options, **login)


def idem(*arguments):
    for failures in itertools.count():
        try:
            if failures:  # The client would otherwise stay on a primary that replies NOREPLICAS.
                client.nodes_manager.initialize()
            return client.execute_command("IDEM", *arguments)
        except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
            print(repr(error), file=sys.stderr)
            time.sleep(0.1)


for line in sys.stdin:
    order, amount = line.split()
    key, owner = f"payments:{order}", uuid.uuid4().hex
    state, *rest = idem(key, "BEGIN", amount, owner, 600_000, "RETRYABLE")
    if state == "acquired":
        print("charged", order)
        print(order, owner if idem(key, "COMPLETE", amount, owner, owner) == 1 else "error: lost", flush=True)
    else:
        print(order, rest[0] if state == "completed" else f"error: {state}", flush=True)

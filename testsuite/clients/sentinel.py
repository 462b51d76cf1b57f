"""redis-py through Sentinel: sentinel.py default|recommended SENTINEL_PORT…

Sets each key that arrives on stdin, and prints the key once a primary has acknowledged the write.
The script only repeats a failed command. The library has to find the new primary.
"""

import sys
import time

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

settings, *ports = sys.argv[1:]
nodes = [("127.0.0.1", int(port)) for port in ports]
if settings == "default":
    client = redis.Sentinel(nodes).master_for("idem")
else:
    no_retry = Retry(NoBackoff(), 0)
    lookup = {"socket_timeout": 1, "socket_connect_timeout": 1, "retry": no_retry}
    client = redis.Sentinel(nodes, sentinel_kwargs=lookup).master_for("idem", socket_timeout=3, retry=no_retry)

for line in sys.stdin:
    key = line.strip()
    while True:
        try:
            client.set(key, "1")
            break
        except redis.RedisError as error:
            print(repr(error), file=sys.stderr)
            time.sleep(0.05)
    print(key, flush=True)

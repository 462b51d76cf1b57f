"""redis-py through Sentinel: sentinel.py SENTINEL_PORT…

Sets each key that arrives on stdin, and prints the key once a primary has acknowledged the write.
The script only repeats a failed command. The library has to find the new primary.
"""

import sys
import time

import redis

client = redis.Sentinel([("127.0.0.1", int(port)) for port in sys.argv[1:]]).master_for("idem")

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

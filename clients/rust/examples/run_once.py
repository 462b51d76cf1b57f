"""Runs an operation once with redis-py: run_once.py HOST PORT KEY FINGERPRINT RESULT.

Prints `executed`, `replayed`, `pending` or `conflict`, and the result, if any.
"""

import secrets
import sys

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry


def connect(host, port):
    # By default, redis-py resends a command after a lost reply. A resent BEGIN would find its own record and report
    # `pending`, which hides the connection error.
    return redis.Redis(host, port, retry=Retry(NoBackoff(), 0))


def run_once(server, key, fingerprint, work, ttl_ms=86_400_000):
    """Returns `(outcome, result)`. If `work` raises, the record stays pending until its deadline."""
    owner = secrets.token_hex(16)  # a new token for each attempt
    # Results are binary. NEVER_DECODE returns bytes even with decode_responses=True.
    state, *stored = server.execute_command("IDEM", key, "BEGIN", fingerprint, owner, ttl_ms, NEVER_DECODE=True)
    if state == b"completed":
        return "replayed", stored[0]
    if state != b"acquired":
        return state.decode(), None  # pending or conflict: do not run the work
    result = work()
    # If this raises, the result may still be stored. Do not send ABORT; a later BEGIN shows the state.
    if server.execute_command("IDEM", key, "COMPLETE", fingerprint, owner, result) == 0:
        print("the result was not stored: the record has expired", file=sys.stderr)
    return "executed", result


if __name__ == "__main__":
    host, port, key, fingerprint, result = sys.argv[1:]
    outcome, value = run_once(connect(host, int(port)), key, fingerprint, lambda: result.encode())
    print(outcome if value is None else f"{outcome} {value.decode()}")

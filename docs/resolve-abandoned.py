#!/usr/bin/env python3
"""Resolves abandoned operations. Reads the output of `walctl pending --json` on stdin. Requires redis-py.

PROVIDER is your program. It runs once per abandoned operation, with the database number in IDEM_DB. Its stdin is the
key without --prefix, as a resolve_abandoned callback gets it. It exits with 0 within 30 seconds and prints
one of these lines first:

  done      The work took effect. All bytes after this line are stored as the result: JSON, unless --raw is set.
  not-done  The work did not take effect.

After any other output or exit code, the operation stays pending, and this script exits with 1.
"""

import argparse
import json
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import redis

PARALLEL_CALLS = 8
TIMEOUT_SECONDS = 30
PASSWORD_VARIABLE = "REDISCLI_AUTH"


def unescape(text):
    """Reverses walctl's notation for backslashes and binary bytes."""
    return text.encode().decode("unicode_escape").encode("latin-1")


def is_json(result):
    try:
        json.dumps(json.loads(result.decode()), allow_nan=False)
    except ValueError:
        return False
    return True


def resolve(operation, server, options):
    key, fingerprint, owner = (unescape(operation[name]) for name in ("key", "fingerprint", "owner"))
    try:
        # Clients choose the keys, so a key must never reach a shell or a command line.
        answer = subprocess.run(
            options.provider,
            input=key.removeprefix(options.prefix),
            env={**os.environ, "IDEM_DB": str(operation["db"])},
            stdout=subprocess.PIPE,
            timeout=TIMEOUT_SECONDS,
            check=True,
        )
        verdict, _, result = answer.stdout.partition(b"\n")
        # The owner token protects a newer attempt: the server replies 0 if the record has changed.
        if verdict == b"done":
            # A stored result is final, and an executor could never read this one.
            if not options.raw and not is_json(result):
                raise ValueError("the provider's result is not JSON; quote a string, or pass --raw")
            stored = server.execute_command("IDEM", key, "COMPLETE", fingerprint, owner, result)
            return "completed" if stored else "changed"
        if verdict != b"not-done":
            return "unknown"
        if not options.abort:
            return "not-done"
        return "aborted" if server.execute_command("IDEM", key, "ABORT", fingerprint, owner) else "changed"
    except (OSError, ValueError, subprocess.SubprocessError, redis.RedisError) as error:
        print(f"{json.dumps(operation['key'])}: {error}", file=sys.stderr)
        return "unknown"


def parse_options():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--host", default="127.0.0.1", help="the primary's host (default: %(default)s)")
    parser.add_argument("--port", type=int, default=6379, help="the primary's port (default: %(default)s)")
    parser.add_argument("--user", help=f"log in as this user, with the password in {PASSWORD_VARIABLE}")
    parser.add_argument("--tls", action="store_true", help="connect with TLS")
    parser.add_argument("--cacert", metavar="FILE", help="the CA that signed the server's certificate")
    parser.add_argument("--cert", metavar="FILE", help="the client certificate")
    parser.add_argument("--key", metavar="FILE", help="the private key of --cert")
    parser.add_argument(
        "--abort",
        action="store_true",
        help="let work that is not done run again. ABORT does not stop the old worker: it must be unable to act, "
        "or the provider must deduplicate by key",
    )
    parser.add_argument("--prefix", required=True, type=os.fsencode, help="exactly the executor's key prefix")
    parser.add_argument("--raw", action="store_true", help="accept results that are not JSON, for another codec")
    parser.add_argument("provider", metavar="PROVIDER", nargs="+", help="a program and its arguments")
    options = parser.parse_args()
    if not options.tls and (options.cacert or options.cert or options.key):
        parser.error("--cacert, --cert and --key need --tls")
    return options


def main():
    options = parse_options()
    # The provider must not inherit the password.
    password = os.environ.pop(PASSWORD_VARIABLE, None)

    def connect(db):
        return redis.Redis(
            options.host,
            options.port,
            db,
            socket_timeout=TIMEOUT_SECONDS,
            username=options.user,
            password=password,
            ssl=options.tls,
            ssl_check_hostname=True,
            ssl_ca_certs=options.cacert,
            ssl_certfile=options.cert,
            ssl_keyfile=options.key,
        )

    pending = [json.loads(line) for line in sys.stdin.buffer]
    pending = [op for op in pending if unescape(op["key"]).startswith(options.prefix)]
    if not pending:
        sys.exit("the input has no pending operation with this prefix; check --prefix and walctl's messages")
    # A hold ends by the server's clock. BEGIN is not used as the check, because it could acquire an expired key.
    try:
        seconds, microseconds = connect(0).time()
    except redis.RedisError as error:
        sys.exit(f"cannot read the server's time: {error}")
    now_ms = seconds * 1000 + microseconds // 1000
    abandoned = [op for op in pending if op["hold_until_ms"] is not None and op["hold_until_ms"] <= now_ms]
    servers = {db: connect(db) for db in {op["db"] for op in abandoned}}

    unresolved = 0
    with ThreadPoolExecutor(PARALLEL_CALLS) as pool:
        outcomes = pool.map(lambda op: resolve(op, servers[op["db"]], options), abandoned)
        for operation, outcome in zip(abandoned, outcomes):
            print(outcome, operation["db"], json.dumps(operation["key"]), flush=True)
            unresolved += outcome in ("unknown", "not-done")
    print(f"{len(pending)} pending, {len(abandoned)} abandoned, {unresolved} unresolved")
    return 1 if unresolved else 0


if __name__ == "__main__":
    sys.exit(main())

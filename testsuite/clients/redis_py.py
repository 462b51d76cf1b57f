"""redis-py in its default configuration, and with RESP2: redis_py.py HOST PORT PROTOCOL TARGET.

PROTOCOL is `default` or `2`, TARGET `idemd` or `redis`. README.md describes the steps and the output.
"""

import asyncio
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import redis
import redis.asyncio
from redis.cache import CacheConfig

HOST, PORT, PROTOCOL, TARGET = sys.argv[1], int(sys.argv[2]), sys.argv[3], sys.argv[4]
OPTIONS = {} if PROTOCOL == "default" else {"protocol": int(PROTOCOL)}
RESP = 3 if PROTOCOL == "default" else int(PROTOCOL)
# The limit for every wait, in seconds.
TIMEOUT = 20
# Values that a client would corrupt if it treated them as text.
BINARY = [b"", b"\r\n", b"\0", bytes(range(256)), b"\xff\xfe\r\n$-1\r\n", b"\xc3\x28" * 500_000]


def connect(**more):
    return redis.Redis(HOST, PORT, **OPTIONS, **more)


def equal(found, expected):
    assert found == expected, f"found {found!r:.300}, expected {expected!r:.300}"


def raises(kind, text, call):
    try:
        found = call()
    except kind as error:
        assert text in str(error), f"{error!r} does not contain {text!r}"
        return
    raise AssertionError(f"{kind.__name__} expected, found {found!r:.300}")


def until(done):
    end = time.monotonic() + TIMEOUT
    while not done():
        assert time.monotonic() < end, "timed out"
        time.sleep(0.01)


def check_connect():
    client = connect(client_name="first")
    equal(client.ping(), True)
    equal(client.echo(b"\r\n"), b"\r\n")
    equal(client.client_getname() in ("first", b"first"), True)
    assert client.client_id() > 0
    info = client.info()
    equal((info["role"], info["loading"]), ("master", 0))
    me = client.client_info()
    equal((me["name"], me["resp"]), ("first", str(RESP)))
    names = [other["name"] for other in client.client_list()]
    assert "first" in names, names
    if TARGET == "idemd":
        equal((me["lib-name"], me["lib-ver"]), ("redis-py", redis.__version__))
        raises(redis.ResponseError, "", lambda: client.execute_command("CLIENT", "MAINT_NOTIFICATIONS", "ON"))
    equal("maxmemory" in client.config_get("maxmem*"), True)
    assert client.command_count() > 50
    assert "get" in client.command()
    if TARGET == "idemd" and RESP == 3:
        # idemd does not support client-side caching. It must reject the request, or the client would read stale data.
        cached = connect(cache_config=CacheConfig())
        raises(redis.ResponseError, "unknown subcommand 'TRACKING'", lambda: cached.get("a"))
    equal(client.role()[0] in (b"master", "master"), True)
    raises(redis.ResponseError, "unknown command", lambda: client.execute_command("NOSUCHCOMMAND", "a"))
    raises(redis.ResponseError, "cluster support disabled", lambda: client.execute_command("CLUSTER", "INFO"))
    # The client selects the database on connect and decodes replies as text.
    other = connect(db=5, decode_responses=True)
    other.set("in five", "é")
    equal((other.get("in five"), client.exists("in five")), ("é", 0))
    other.flushdb()
    # The errors did not cause a reconnect.
    equal(client.client_info()["id"], me["id"])
    client.close()
    other.close()

    async def with_asyncio():
        async with redis.asyncio.Redis(host=HOST, port=PORT, **OPTIONS) as client:
            await client.set("async", b"\xff")
            found = await asyncio.gather(*(client.get("async") for _ in range(20)))
            equal(found, [b"\xff"] * 20)

    asyncio.run(with_asyncio())


def check_pipeline():
    client = connect()
    pipe = client.pipeline(transaction=False)
    for index in range(5_000):
        pipe.set(f"p:{index}", index)
        pipe.get(f"p:{index}")
    equal(pipe.execute()[1::2], [str(index).encode() for index in range(5_000)])
    # An error does not shift the other replies.
    pipe.set("text", "a").incr("text").hset("hash", mapping={b"\xff": b"\r\n", "f": 1}).hgetall("hash").get("none")
    found = pipe.execute(raise_on_error=False)
    assert isinstance(found[1], redis.ResponseError), found
    equal(found[2:], [2, {b"\xff": b"\r\n", b"f": b"1"}, None])
    for value in BINARY:
        client.set(value or b"empty", value)
        equal(client.get(value or b"empty"), value)
    equal(sorted(client.scan_iter("p:49*", count=1000))[:2], [b"p:49", b"p:490"])
    equal(client.expire("text", 100), True)
    assert 0 < client.ttl("text") <= 100
    client.close()


def check_long_writes():
    """The library writes 30 MB of requests before it reads 30 MB of replies."""
    pipe = connect(retry=None, socket_timeout=TIMEOUT).pipeline(transaction=False)
    for old, new in [(None, b"a" * 10_000), (b"a" * 10_000, b"b" * 10_000)]:
        for index in range(3_000):
            pipe.set(f"long:{index}", new, get=True)
        equal(pipe.execute().count(old), 3_000)


def check_long_replays():
    """The replies are six times the output limit, so most requests wait in the query buffer."""
    client = connect(retry=None, socket_timeout=TIMEOUT)
    fingerprint, owner, result = b"f" * 64, b"o" * 32, b"r" * 2048
    begin = ("IDEM", "long:replayed", "BEGIN", fingerprint, owner, 3_600_000)
    client.execute_command(*begin)
    client.execute_command("IDEM", "long:replayed", "COMPLETE", fingerprint, owner, result)
    pipe = client.pipeline(transaction=False)
    for _ in range(200_000):
        pipe.execute_command(*begin)
    equal(pipe.execute().count([b"completed", result]), 200_000)


def check_multi():
    client = connect()
    client.delete("a", "b")
    with client.pipeline() as pipe:
        pipe.set("a", b"\xff").incrby("b", 3).get("a").hgetall("hash").get("none")
        equal(pipe.execute(), [True, 3, b"\xff", {b"\xff": b"\r\n", b"f": b"1"}, None])
        # After an error inside EXEC, the other commands still run.
        pipe.set("a", "1").hset("a", "f", "v").set("b", "2")
        found = pipe.execute(raise_on_error=False)
        equal((found[0], type(found[1]), found[2]), (True, redis.ResponseError, True))
        assert str(found[1]).startswith("WRONGTYPE"), found
        # An error while queueing aborts the transaction.
        pipe.set("a", "not done")
        pipe.execute_command("GET", "a", "b", "c")
        raises(redis.ResponseError, "wrong number of arguments", pipe.execute)
        equal(client.mget("a", "b"), [b"1", b"2"])
        pipe.multi()
        equal(pipe.execute(), [])
    client.close()


def check_watch():
    client, other = connect(), connect()
    client.set("w", "1")
    client.set("x", "1")
    with client.pipeline() as pipe:
        pipe.watch("w", "x")
        equal(pipe.get("w"), b"1")
        other.set("w", "2")
        pipe.multi()
        pipe.set("x", "not done")
        raises(redis.WatchError, "", pipe.execute)
        equal(client.mget("w", "x"), [b"2", b"1"])
        # Neither an unchanged key nor a change before UNWATCH aborts the transaction.
        pipe.watch("w")
        pipe.multi()
        pipe.set("x", "done")
        equal(pipe.execute(), [True])
        pipe.watch("w")
        other.set("w", "3")
        pipe.unwatch()
        pipe.multi()
        pipe.get("w")
        equal(pipe.execute(), [b"3"])
    # The library's helper retries until no other client interferes.
    tries = []

    def increment(pipe):
        tries.append(pipe.get("w"))
        if len(tries) == 1:
            other.set("w", "10")
        pipe.multi()
        pipe.incr("w")

    equal((client.transaction(increment, "w"), tries), ([11], [b"3", b"10"]))
    client.close()
    other.close()


def check_pubsub():
    client = connect()
    listener = client.pubsub()
    take = lambda: listener.get_message(timeout=TIMEOUT)
    fields = lambda message: (message["type"], message["pattern"], message["channel"], message["data"])
    listener.subscribe("news", b"\xff\r\n")
    listener.psubscribe("n[ae]*")
    equal(fields(take()), ("subscribe", None, b"news", 1))
    equal(fields(take()), ("subscribe", None, b"\xff\r\n", 2))
    equal(fields(take()), ("psubscribe", None, b"n[ae]*", 3))
    listener.ping(b"still there")
    equal(fields(take()), ("pong", None, None, b"still there"))
    listener.unsubscribe("news")
    equal(fields(take()), ("unsubscribe", None, b"news", 2))
    listener.punsubscribe()
    equal(fields(take()), ("punsubscribe", None, b"n[ae]*", 1))
    listener.unsubscribe()
    equal(fields(take()), ("unsubscribe", None, b"\xff\r\n", 0))
    listener.close()
    client.close()


def check_idem():
    client = connect()
    idem = lambda key, *args: client.execute_command("IDEM", key, *args)
    fingerprint, owner = b"\xff\0\r\n", b"owner \x80"
    for index, result in enumerate(BINARY):
        key = b"job:\xfe\r\n%d" % index
        equal(idem(key, "BEGIN", fingerprint, owner, 60_000), [b"acquired"])
        equal(idem(key, "BEGIN", fingerprint, owner, 60_000), [b"pending"])
        equal(idem(key, "BEGIN", "another", owner, 60_000), [b"conflict"])
        equal(idem(key, "COMPLETE", fingerprint, "other owner", result), 0)
        equal(idem(key, "COMPLETE", fingerprint, owner, result), 1)
        equal(idem(key, "BEGIN", fingerprint, "other owner", 60_000), [b"completed", result])
        found = idem(key, "INSPECT")
        # A map in RESP3, a flat list in RESP2.
        found = found if RESP == 3 else dict(zip(found[::2], found[1::2]))
        equal(list(found)[:3], [b"state", b"fingerprint", b"owner"])
        equal((found[b"owner"], found[b"result_bytes"]), (owner, len(result)))
    equal(idem("job:none", "INSPECT"), None)
    equal(idem("job:freed", "BEGIN", "f", "o", 60_000), [b"acquired"])
    equal(idem("job:freed", "ABORT", "f", "o"), 1)
    # Each thread uses its own pooled connection. Exactly one call acquires the key.
    with ThreadPoolExecutor(16) as threads:
        race = lambda owner: idem("job:race", "BEGIN", "f", f"owner {owner}", 60_000)
        found = list(threads.map(race, range(200)))
    equal((found.count([b"acquired"]), found.count([b"pending"])), (1, 199))
    raises(redis.ResponseError, "not an integer or out of range", lambda: idem("k", "BEGIN", "f", "o", 0))
    raises(redis.ResponseError, "WRONGTYPE", lambda: idem("hash", "INSPECT"))
    # COMPLETE and its side effect in one transaction.
    idem("job:tx", "BEGIN", "f", "o", 60_000)
    client.delete("once", "effect")
    with client.pipeline() as pipe:
        pipe.execute_command("IDEM", "job:tx", "COMPLETE", "f", "o", b"\xff")
        pipe.execute_command("ONCE", "once", 60_000)
        pipe.execute_command("LIMIT", "limit", 1, 60_000)
        pipe.execute_command("LIMIT", "limit", 1, 60_000)
        pipe.set("effect", b"\xfe").execute_command("IDEM", "job:tx", "BEGIN", "f", "p", 60_000)
        equal(pipe.execute(), [1, 1, 0, None, True, [b"completed", b"\xff"]])
    client.close()


def check_reconnect():
    client = connect()
    client.set("kept", b"\xff")
    listener = client.pubsub()
    listener.subscribe("after")
    equal(listener.get_message(timeout=TIMEOUT)["type"], "subscribe")
    print("restart", flush=True)
    equal(sys.stdin.readline(), "restarted\n")
    # redis-py reconnects and retries by default.
    equal(client.get("kept"), b"\xff")
    equal(client.client_info()["resp"], str(RESP))
    # The listener reconnects and resubscribes automatically.
    message = None
    while message is None or message["type"] != "subscribe":
        message = listener.get_message(timeout=1)
    listener.close()
    client.close()


connect().flushall()
for step in sys.argv[5:]:
    globals()[f"check_{step}"]()
    print(f"ok {step}", flush=True)

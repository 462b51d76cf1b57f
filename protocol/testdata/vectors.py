#!/usr/bin/env python3
"""Writes the golden vectors (*.hex) beside this file.

An independent implementation of the layouts in docs/internals/wal-format.md. It shares no code with the Rust
codecs, so a bug in an encoder cannot reach the expected bytes. Run it only when
a format changes on purpose: `python3 protocol/testdata/vectors.py`. It needs the C library libxxhash.
"""

import binascii
import ctypes.util
import pathlib
import struct
import zlib

HERE = pathlib.Path(__file__).parent
NONE = 2**64 - 1
FORMAT = 7

NODE_A = bytes(range(0x10, 0x20))
NODE_B = bytes(range(0x20, 0x30))
CLUSTER = bytes(range(0xC0, 0xD0))
OTHER_SHARD = bytes(range(0xD0, 0xE0))
SALT = bytes(range(0x50, 0x58))
EPOCH = (7, 0x1122334455667788)
BEFORE = (6, 0x99AABBCCDDEEFF00)
TIME = 1_700_000_000_123
DEADLINE = TIME + 86_400_000
FINGERPRINT = bytes(range(0x40, 0x80))
OWNER = bytes(range(0xA0, 0xC0))


# --- rows: (bytes, comment) ---------------------------------------------------------------------


def u8(value, what):
    return [(struct.pack("<B", value), what)]


def u16(value, what):
    return [(struct.pack("<H", value), what)]


def u32(value, what):
    return [(struct.pack("<I", value), what)]


def u64(value, what):
    return [(struct.pack("<Q", value), what)]


def raw(data, what):
    return [(data, what)]


def string(data, what):
    rows = u32(len(data), f"length of {what}")
    return rows + raw(data, what) if data else rows


def epoch(value, what="epoch"):
    return u64(value[0], f"{what}: number") + u64(value[1], f"{what}: nonce")


def join(rows):
    return b"".join(data for data, _ in rows)


def crc(data):
    return zlib.crc32(data) & 0xFFFFFFFF


# --- IDEM and LIMIT records ---------------------------------------------------------------------


def idem(state, fingerprint, owner, result=b"", fields=()):
    words = ["pending", "completed", "aborted", "pending with a hold", "kept", "released"]
    rows = raw(b"IDM", 'magic "IDM"') + u8(1, "format version 1") + u8(state, f"state: {words[state]}")
    rows += u8(len(fingerprint), "fingerprint length") + u8(len(owner), "owner length")
    tail = raw(result, "result") if result else list(fields)
    rows += u32(len(join(tail)), "result length") + raw(fingerprint, "fingerprint") + raw(owner, "owner")
    return rows + tail


def limit(mode, maximum, window_ms, start_ms, tail):
    words = ["fixed window", "sliding window", "tokens"]
    rows = raw(b"LMT", 'magic "LMT"') + u8(1, "format version 1") + u8(mode, f"mode: {words[mode]}")
    return rows + u32(maximum, "max") + u32(window_ms, "window, ms") + u64(start_ms, "window start, ms") + tail


# --- log records --------------------------------------------------------------------------------


def record(lsn, time, opcode, name, db, body):
    length = struct.pack("<I", len(join(body)))
    stamp = struct.pack("<Q", time)
    assert stamp[6:] == b"\0\0"
    tail = struct.pack("<Q", lsn) + stamp[:6] + bytes([opcode, db]) + join(body)
    rows = raw(length, "body length")
    rows += u32(crc(length + tail), "CRC-32 of the length and of everything from the lsn on")
    rows += u64(lsn, f"lsn {lsn}") + raw(stamp[:6], "time, Unix ms") + u8(opcode, f"opcode {opcode} {name}")
    return rows + u8(db, f"database {db}") + body


def string_put(key, deadline, value):
    return string(key, "key") + u64(deadline, "deadline, Unix ms") + string(value, "value")


def hash_put(key, deadline, pairs):
    rows = string(key, "key") + u64(deadline, "deadline, Unix ms") + u32(len(pairs), "field count")
    for field, value in pairs:
        rows += string(field, "field") + string(value, "value")
    return rows


def idempotency_put(key, deadline, rows):
    return string(key, "key") + u64(deadline, "deadline, Unix ms; never 0") + rows


def transaction(parts):
    rows = u32(len(parts), "part count")
    for opcode, name, db, body in parts:
        rows += u8(opcode, f"part: opcode {opcode} {name}") + u8(db, f"part: database {db}")
        rows += u32(len(join(body)), "part: body length") + body
    return rows


def epoch_start(value, node, previous, reason, word):
    rows = epoch(value) + raw(node, "node id") + epoch(previous, "previous epoch")
    return rows + u8(reason, f"reason: {word}")


def slot_set(ranges, what):
    rows = u32(len(ranges), f"{what}: range count")
    for first, last in ranges:
        rows += u16(first, f"{what}: first slot {first}") + u16(last, f"{what}: last slot {last}")
    return rows


def layout(other_standing=1):
    rows = raw(CLUSTER, "deployment id") + u32(3, "slot table: range count")
    for first, owner, version in [(0, CLUSTER, 1), (8192, OTHER_SHARD, 1), (16383, CLUSTER, 2)]:
        rows += u16(first, f"first slot {first}") + raw(owner, "its owner") + u64(version, "its version")
    rows += u32(2, "shard count")
    for shard, standing, versions, node, host in [
        (CLUSTER, 0, (1, 1), NODE_A, b"a.example"),
        (OTHER_SHARD, other_standing, (2, 3), NODE_B, b"::1"),
    ]:
        rows += raw(shard, "shard id") + u8(standing, "standing: " + ["active", "removed", "replaced"][standing])
        rows += raw(CLUSTER, "its successor") if standing == 2 else []
        rows += u32(versions[0], "version of the standing") + u32(versions[1], "version of the nodes")
        rows += u32(1, "node count") + raw(node, "node id") + string(host, "host")
        rows += u16(6379, "client port") + u16(16379, "peer port")
    return rows


MOVE_ID = u64(2, "move id: version") + u64(5000, "move id: lsn")
MOVING = raw(CLUSTER, "shard id") + u64(5000, "lsn of the record") + u8(2, "change: moving")
MOVING += slot_set([(0, 8191), (16383, 16383)], "owned") + u8(1, "a move is open") + MOVE_ID + u8(0, "step: moving")
MOVING += raw(OTHER_SHARD, "partner") + slot_set([(0, 99), (16383, 16383)], "move") + u8(0, "not restored") + layout()
RESTORED = raw(bytes(range(0xE0, 0xF0)), "shard id") + u64(7000, "lsn of the record") + u8(12, "change: restored")
RESTORED += slot_set([], "owned") + u8(0, "no move is open") + u8(1, "restored") + raw(CLUSTER, "from this shard") + layout(2)

PENDING = idem(0, FINGERPRINT, OWNER)
COMPLETED = idem(1, FINGERPRINT, OWNER, b"paid\r\n\x00\xff")
EMPTY = idem(1, FINGERPRINT, OWNER)
ABORTED = idem(2, FINGERPRINT, OWNER)
HOLD = u64(DEADLINE - 1000, "end of the hold, Unix ms")
HELD = idem(3, FINGERPRINT, OWNER, fields=HOLD)
ORIGIN = u64(TIME, "time of BEGIN, Unix ms") + u64(TIME - 5000, "creation time, Unix ms")
KEPT_TIMES = HOLD + u64(86_400_000, "TTL, ms") + ORIGIN
KEPT = idem(4, FINGERPRINT, OWNER, fields=KEPT_TIMES + u8(1, "flags: replaces a released record"))
FORGOTTEN = idem(4, FINGERPRINT, OWNER, fields=KEPT_TIMES + u8(2, "flags: forgotten"))
LABEL = u16(6, "name length") + raw(b"charge", "name") + raw(b"order 17", "note")
SLIDING = idem(4, FINGERPRINT, OWNER, fields=KEPT_TIMES + u8(4, "flags: sliding") + LABEL)
RELEASED = idem(5, FINGERPRINT, OWNER, fields=ORIGIN)

NONCE = u64(0x1122334455667788, "id of the Seal")
SURVIVED = u64(TIME - 9000, "last surviving record, Unix ms")
FILE_ID = u64(4968, "lsn of the Seal") + NONCE + u8(26, "class")
PLACE = u64(4000, "position") + u8(26, "class")

RECORDS = [
    ("string-put", 1, "StringPut", 0, string_put(b"greeting", DEADLINE, b"hello\r\n")),
    ("string-put-forever", 1, "StringPut", 255, string_put(b"", 0, b"")),
    ("delete-command", 2, "Delete", 0, u8(0, "reason: command") + string(b"greeting", "key")),
    ("delete-evicted", 2, "Delete", 3, u8(1, "reason: evicted") + string(b"\x00\xff", "key")),
    ("deadline-put", 3, "DeadlinePut", 0, string(b"greeting", "key") + u64(DEADLINE, "deadline, Unix ms")),
    ("deadline-put-none", 3, "DeadlinePut", 0, string(b"greeting", "key") + u64(0, "deadline: none")),
    ("hash-put", 4, "HashPut", 1, hash_put(b"cart", DEADLINE, [(b"apple", b"3"), (b"", b"")])),
    ("flush-db", 6, "FlushDb", 9, []),
    ("flush-all", 7, "FlushAll", 0, []),
    (
        "transaction",
        32,
        "Transaction",
        0,
        transaction(
            [
                (1, "StringPut", 0, string_put(b"a", 0, b"1")),
                (2, "Delete", 0, u8(0, "reason: command") + string(b"b", "key")),
                (3, "DeadlinePut", 1, string(b"c", "key") + u64(DEADLINE, "deadline, Unix ms")),
                (4, "HashPut", 1, hash_put(b"d", 0, [(b"f", b"v")])),
                (6, "FlushDb", 2, []),
                (53, "IdempotencyPut", 0, idempotency_put(b"order:1", DEADLINE, idem(0, b"f", b"o"))),
            ]
        ),
    ),
    ("epoch-start", 48, "EpochStart", 0, epoch_start(EPOCH, NODE_A, BEFORE, 0, "start")),
    ("epoch-promotion", 48, "EpochStart", 0, epoch_start(EPOCH, NODE_B, BEFORE, 1, "promotion")),
    ("epoch-restore", 48, "EpochStart", 0, epoch_start((1, 0xABCDEF), NODE_B, (0, 0), 2, "restore")),
    ("clock", 50, "Clock", 0, []),
    ("idempotency-pending", 53, "IdempotencyPut", 0, idempotency_put(b"order:1", DEADLINE, PENDING)),
    ("idempotency-completed", 53, "IdempotencyPut", 0, idempotency_put(b"order:1", DEADLINE, COMPLETED)),
    ("idempotency-completed-empty", 53, "IdempotencyPut", 0, idempotency_put(b"order:2", DEADLINE, EMPTY)),
    ("idempotency-aborted", 53, "IdempotencyPut", 0, idempotency_put(b"order:1", DEADLINE, ABORTED)),
    ("idempotency-held", 53, "IdempotencyPut", 0, idempotency_put(b"order:1", DEADLINE, HELD)),
    ("delete-moved", 2, "Delete", 0, u8(2, "reason: moved") + string(b"order:1", "key")),
    ("ownership-moving", 49, "Ownership", 0, MOVING),
    ("ownership-restored", 49, "Ownership", 0, RESTORED),
    ("tombstone", 8, "Tombstone", 3, string(b"order:1", "key") + PLACE),
    ("seal", 51, "Seal", 0, NONCE),
    ("drop-file", 52, "DropFile", 0, FILE_ID),
    ("idempotency-kept", 53, "IdempotencyPut", 0, idempotency_put(b"order:1", 2**48 - 1, KEPT)),
    ("idempotency-forgotten", 53, "IdempotencyPut", 0, idempotency_put(b"order:1", DEADLINE, FORGOTTEN)),
    ("idempotency-released", 53, "IdempotencyPut", 0, idempotency_put(b"order:1", DEADLINE, RELEASED)),
    ("idempotency-merged", 53, "IdempotencyPut", 0, idempotency_put(b"order:1", DEADLINE, COMPLETED + u8(1, "mark of a merge"))),
    ("horizon-set", 54, "Horizon", 0, u8(7, "cause: operator") + u64(TIME - 5000, "horizon, Unix ms")),
    ("horizon-clear", 54, "Horizon", 0, u8(0, "cause: no horizon")),
    ("epoch-forced", 48, "EpochStart", 0, epoch_start(EPOCH, NODE_B, BEFORE, 0x41, "promotion; horizon: forced failover") + SURVIVED),
    ("horizon-outage", 54, "Horizon", 0, u8(2, "cause: restore") + u64(TIME - 5000, "horizon, Unix ms") + SURVIVED),
    ("epoch-long-stop", 48, "EpochStart", 0, epoch_start(EPOCH, NODE_B, BEFORE, 0x91, "promotion; horizon: long stop") + SURVIVED),
]


def records():
    """All records as one stream, one millisecond apart; the lsn passes 2^32 on the way."""
    lsn, time, vectors = 2**32 - 300, TIME, []
    for name, opcode, word, db, body in RECORDS:
        rows = record(lsn, time, opcode, word, db, body)
        vectors.append((name, rows))
        lsn, time = lsn + len(join(rows)), time + 1
    return vectors


# --- frames and segments ------------------------------------------------------------------------


def frame_header(payload, lsn, synced, count, proof=False):
    flag = 2**31 if proof else 0
    head = raw(b"IFRM", 'magic "IFRM"') + u32(payload, "payload length")
    head += u64(lsn, f"lsn {lsn} of the first record") + u64(synced, f"synced lsn {synced}")
    head += u32(count | flag, f"record count {count}" + (", bit 31: proof" if proof else ""))
    return head + u32(crc(SALT + join(head)), "CRC-32 of the segment's salt, then of bytes 0-27")


def frames():
    first = record(1000, TIME, 50, "Clock", 0, [])
    second = record(1024, TIME, 1, "StringPut", 0, string_put(b"k", 0, b"v"))
    payload = first + second
    size = len(join(payload))
    group = frame_header(size, 1000, 900, 2) + payload
    padding = -len(join(group)) % 8
    group += raw(bytes(padding), "padding to a multiple of 8")
    end = 1000 + size
    return [("group", group), ("proof", frame_header(0, end, end, 0, proof=True))]


def segment_copy(first, value, before):
    rows = raw(b"IDEMWAL1", "magic") + u32(FORMAT, f"format {FORMAT}") + u32(0, "zero")
    rows += raw(NODE_A, "node id") + raw(CLUSTER, "cluster id") + u64(first, f"first lsn {first}")
    rows += raw(SALT, "salt") + epoch(value, "epoch in force at the first lsn")
    start, end, checksum = before or (0, 0, 0)
    none = "" if before else " (none)"
    rows += u64(start, f"predecessor's first lsn{none}") + u64(end, f"predecessor's end lsn{none}")
    rows += u32(checksum, f"CRC-32 of the predecessor's record bytes{none}")
    return rows + u32(crc(join(rows)), "CRC-32 of bytes 0-99")


def segment_page(first, value, before):
    copy = segment_copy(first, value, before)
    gap = raw(bytes(2048 - 104), "zero")
    return copy + gap + raw(join(copy), "the second copy") + gap


def segments():
    before = (0, 67108000, 0xDEADBEEF)
    return [("first", segment_page(0, (0, 0), None)), ("successor", segment_page(67108000, EPOCH, before))]


# --- snapshot and control file ------------------------------------------------------------------


def history(entries):
    rows = u32(len(entries), "history count")
    for value, node, first, recovery in entries:
        rows += epoch(value, "history: epoch") + raw(node, "history: node id")
        rows += u64(first, "history: lsn of its EpochStart") + u8(recovery, "history: 1 if a recovery began it")
    return rows


def ancestors(ids):
    rows = u32(len(ids), "ancestor count")
    for value in ids:
        rows += raw(value, "ancestor: cluster id")
    return rows


HISTORY = [(BEFORE, NODE_B, 0, 0), (EPOCH, NODE_A, 4_000_000_000, 1)]
ANCESTORS = [bytes(range(0x50, 0x60)), bytes(range(0x60, 0x70))]


def snapshot(start, items, end, value, end_crc, log_time, entries, databases):
    rows = raw(b"IDEMSNP1", "magic") + u32(FORMAT, f"format {FORMAT}") + u32(0, "zero")
    rows += raw(CLUSTER, "cluster id") + u64(start, f"start lsn {start}")
    rows += u32(crc(join(rows)), "CRC-32 of bytes 0-39")
    for item in items:
        rows += item
    rest = u64(end, f"end lsn {end}") + epoch(value)
    rest += u32(end_crc, "CRC of the record that ends at the end lsn") + u64(log_time, "log's time, Unix ms")
    rest += history(entries)
    rest += u32(len(databases), "database count")
    for db, keys in databases:
        rest += u8(db, f"database {db}") + u64(keys, f"keys in database {db}")
    rows += u32(0xFFFFFFFF, "trailer mark")
    rows += u32(len(join(rest)) + 4, "length of the rest, the last CRC included") + rest
    return rows + u32(crc(join(rows)), "CRC-32 of all bytes before it")


def snapshots():
    items = [
        record(5000, TIME, 1, "StringPut", 0, string_put(b"greeting", 0, b"hello")),
        record(5000, TIME, 1, "StringPut", 0, string_put(b"order:1", DEADLINE, join(COMPLETED))),
        record(6000, TIME + 5, 4, "HashPut", 3, hash_put(b"cart", DEADLINE, [(b"apple", b"3")])),
    ]
    full = snapshot(5000, items, 7000, EPOCH, 0xCAFEF00D, TIME + 9, HISTORY, [(0, 2), (3, 1)])
    empty = snapshot(0, [], 0, (0, 0), 0, 0, [], [])
    return [("full", full), ("empty", empty)]


def xxh3(data):
    function = ctypes.CDLL(ctypes.util.find_library("xxhash")).XXH3_64bits
    function.restype = ctypes.c_uint64
    return function(data, ctypes.c_size_t(len(data)))


def bucket(db, key):
    return 16383 + db if db else binascii.crc_hqx(key, 0) % 16384


def result_file(items):
    """Returns the file and its description. Item n has position 4000 + n, and expires n ms before DEADLINE."""
    rows, blocks, keys, start = [], [], 0, 0
    for number, (db, key, value) in enumerate(items):
        offset = len(join(rows))
        if keys in (0, 128) or offset - start >= 256 * 1024:
            blocks.append(u64(offset, "key block: offset of its first item"))
            keys, start = 0, offset
        keys += 1
        rows += record(4000 + number, TIME, 1, "StringPut", db, string_put(key, DEADLINE - number, value))
        blocks[-1] += u8(db, "database") + string(key, "key") + u64(DEADLINE - number, "deadline, Unix ms")
        blocks[-1] += u64(4000 + number, "position") + u32(len(value), "length of the value")
    buckets, counts, directory = [bucket(db, key) for db, key, _ in items], [], []
    for number in sorted(set(buckets)):
        counts += u16(number, "counts: bucket") + u32(buckets.count(number), "counts: items")
    for number, block in enumerate([*blocks, counts]):
        directory += u64(len(join(rows)), f"directory: offset of block {number}")
        rows += block + u32(crc(join(FILE_ID + u64(number, "") + block)), "CRC-32 of file id, block number and block")
    rows += directory + u64(len(join(rows)), "directory: its own offset")
    listed = FILE_ID + u64(4000, "first position") + u64(len(join(rows)), "length") + u64(xxh3(join(rows)), "XXH3-64")
    return rows, listed + u64(DEADLINE, "last deadline") + u64(len(items), "items") + u64(len(blocks), "key blocks")


def results():
    file, listed = result_file([(3, b"order:1", join(COMPLETED)), (0, b"order:2", join(COMPLETED))])
    items = [
        record(5000, TIME, 65, "File", 0, listed),
        record(5000, TIME, 66, "Tombstone", 0, PLACE + u16(bucket(3, b""), "bucket")),
        record(5000, TIME, 67, "Hidden", 0, u16(5, "first bucket") + u16(99, "last bucket") + u64(4500, "position")),
    ]
    rows = snapshot(5000, items, 7000, EPOCH, 0xCAFEF00D, TIME + 9, HISTORY, [])
    _, large = result_file([(0, b"k", bytes(256 * 1024 - 41) if number == 128 else b"v") for number in range(130)])
    return [("file", file), ("snapshot", rows), ("list-of-three-blocks", large)]


def control(sequence, role, address, newest, clock_offset, entries, snapshot_at, segment_at, clean, pending, floor=0, horizon=0, expired=0, ids=(), sync=0, counted=0, replicas=([], []), uptime=None):
    """One of the two copies in a control file, without its padding."""
    body = u64(sequence, "sequence number") + raw(NODE_A, "node id") + raw(CLUSTER, "cluster id")
    body += u8(role, "role: " + ["primary", "replica", "cluster node"][role]) + string(address, "primary's address")
    body += u64(newest[0], "newest known epoch") + u64(newest[1], "its nonce")
    body += u64(clock_offset % 2**64, f"clock offset: {clock_offset} ms")
    body += history(entries)
    for value, what in [
        (snapshot_at, "newest snapshot's start lsn"),
        (segment_at, "newest segment's first lsn"),
        (clean, "clean mark: end lsn"),
    ]:
        body += u64(value, what + (" (none)" if value == NONE else ""))
    body += pending + u64(floor, "committed floor") + u8(horizon, "cause of a horizon that is due")
    body += u64(expired, "result files are removed up to this time, Unix ms") + ancestors(ids)
    body += u8(sync, "replicas that replies wait for") + u8(counted, "1 if this replica counts")
    for nodes, what in zip(replicas, ["present", "replaced"]):
        body += u8(len(nodes), f"count of {what} replicas")
        for node in nodes:
            body += raw(node, f"{what} replica: node id")
    body += u8(int(uptime is not None), "1 if a boot mark follows")
    if uptime is not None:
        body += raw(bytes(range(0x60, 0x70)), "boot id") + u64(uptime, "boot clock, ms") + u64(TIME, "server's clock, Unix ms")
    rows = raw(b"IDEMCTL2", "magic") + u32(FORMAT, f"format {FORMAT}") + u32(len(join(body)), "body length") + body
    return rows + u32(crc(join(rows)), "CRC-32 of all bytes before it")


def controls():
    new = (b"", (0, 0), 0, [], NONE, 0, NONE)
    full = (b"10.0.0.1:6379", (8, 0x1122), -1500, HISTORY, 5000, 4096, 7000)
    none = u8(0, "pending change: none")
    install = u8(2, "pending change: install") + string(b"7-5000+", "directory of the old log")
    rewind = u8(3, "pending change: rewind") + u64(6500, "new end lsn") + string(b"7-6500", "directory of the tail")
    restore = u8(4, "pending change: restore") + u64(TIME, "time of the restore, Unix ms")
    return [
        ("new-primary", control(1, 0, *new, none)),
        ("replica", control(42, 1, *full, install, expired=TIME, ids=ANCESTORS, sync=2, counted=1, replicas=([NODE_B], [NODE_A, NODE_B]), uptime=90_000)),
        ("cluster-node", control(2, 2, *new, none)),
        ("committed-floor", control(3, 2, *new, rewind, floor=6000)),
        ("horizon-due", control(4, 0, *new, restore, horizon=2)),
    ]


# --- link ---------------------------------------------------------------------------------------


def message(kind, name, body):
    length = 1 + len(join(body))
    return (name, u32(length, "length of type and body") + u8(kind, f"type {kind} {name}") + body)


def link_history():
    rows = u32(len(HISTORY), "history count")
    for value, _, first, recovery in HISTORY:
        rows += epoch(value, "history: epoch") + u64(first, "history: lsn of its EpochStart")
        rows += u8(recovery, "history: 1 if a recovery began it")
    return rows


def hello(kind, word, entries):
    rows = raw(NODE_B, "node id") + raw(CLUSTER, "cluster id") + string(b"10.0.0.2:6379", "address")
    rows += u8(kind, f"kind: {word}") + u32(3, "format version") + entries
    return rows + u64(7000, "durable end lsn") + u32(0xCAFEF00D, "CRC of the record that ends there") + ancestors(ANCESTORS)


def links():
    in_round = epoch(EPOCH) + u64(42, "round")
    data = join(record(7000, TIME, 50, "Clock", 0, []))
    refusal = u8(3, "code") + string("another cluster – refused".encode(), "text")
    vectors = [
        message(1, "hello", hello(0, "replica", link_history())),
        message(2, "continue", u64(7000, "lsn")),
        message(3, "full-resync", string(b"the logs diverge", "reason")),
        message(4, "snapshot", u64(2**33, "size in bytes") + u64(5000, "start lsn")),
        message(5, "refuse", refusal + string(b"10.0.0.1:6379", "primary's address")),
        message(6, "log-data", epoch(EPOCH) + u64(7000, "first lsn") + raw(data, "record bytes")),
        message(7, "heartbeat", in_round + u64(TIME, "time, Unix ms") + u64(7000, "sent lsn")),
        message(8, "ack", in_round + u64(7024, "received") + u64(7000, "durable") + u64(6999, "applied")),
        message(9, "cluster", raw(b"opaque", "message of the consensus library")),
        message(10, "want-file", FILE_ID),
        message(10, "want-log", []),
        message(11, "result-file", FILE_ID + u64(2**26, "size in bytes")),
        message(12, "lacks-space", u8(1, "the disk is nearly full")),
        message(13, "counted", u8(1, "the replica counts")),
    ]
    name, rows = message(1, "hello", hello(1, "observer", u32(0, "history count")))
    return vectors + [(f"{name}-observer", rows)]


def shard_links():
    sender = raw(CLUSTER, "shard id") + raw(NODE_A, "node id") + u16(6379, "plain port") + u16(0, "no TLS port")
    sender += u64(7, "epoch")
    key = record(0, 0, 1, "StringPut", 0, string_put(b"k", 0, b"v"))
    return [
        message(1, "subscribe", u8(1, "from another shard") + raw(OTHER_SHARD, "the expected shard")),
        message(2, "hint", sender + raw(NODE_A, "primary") + u8(1, "serving") + u8(1, "a record follows") + MOVING),
        message(2, "hint-of-replica", sender + raw(NODE_B, "primary") + u8(0, "not serving") + u8(0, "no record")),
        message(3, "heartbeat", []),
        message(4, "start", raw(CLUSTER, "source") + MOVE_ID),
        message(5, "keys", u64(TIME, "the source's time, Unix ms") + key),
        message(6, "end", []),
        message(7, "accepted", []),
        message(8, "refused", raw(b"the target is full", "reason")),
    ]


# --- files --------------------------------------------------------------------------------------


def lines(rows):
    offset = 0
    for data, what in rows:
        if len(data) > 16 and not any(data):
            yield f"{offset:04x} | 00 * {len(data)} | {what}"
            offset += len(data)
            continue
        for at in range(0, len(data), 16):
            chunk = data[at : at + 16]
            comment = what if at == 0 else "…"
            yield f"{offset:04x} | {chunk.hex(' ')} | {comment}"
            offset += len(chunk)


def write(name, title, vectors):
    out = [f"# {title}", "# offset | bytes | what; made by vectors.py, see README.md", ""]
    for vector, rows in vectors:
        out += [f"[{vector}] {len(join(rows))} bytes", *lines(rows), ""]
    (HERE / f"{name}.hex").write_text("\n".join(out), encoding="utf-8")


def main():
    window = u32(9, "count")
    write(
        "idem-record",
        "IDEM record: the string that an idempotency key holds (aborted: only inside opcode 53)",
        [("pending", PENDING), ("completed", COMPLETED), ("completed-empty", EMPTY), ("aborted", ABORTED), ("held", HELD), ("sliding", SLIDING)],
    )
    write(
        "limit-record",
        "The stored values of ONCE and LIMIT",
        [
            ("once", raw(b"1", "the marker of ONCE")),
            ("fixed", limit(0, 10, 60_000, TIME, window + u32(0, "previous: 0 in a fixed window"))),
            ("sliding", limit(1, 2**31 - 1, 2**32 - 1, TIME, window + u32(4, "previous"))),
            ("tokens", limit(2, 1_000_000, 1_000, TIME, u64(5 * 2**19, "level: 2.5 tokens, in 1/2^20"))),
        ],
    )
    write("record", "Log records, one stream: every opcode, opcode 53 in all of its states", records())
    write("frame", "Frames: a group of two records, and a proof frame; salt 50 51 52 53 54 55 56 57", frames())
    write("segment-header", "The first page of a segment, without and with a predecessor", segments())
    write("snapshot", "Whole snapshot files", snapshots())
    write("results", "A result file, and a snapshot that lists it", results())
    write("control", "Whole control files", controls())
    write("link", "Messages of the link, each type once", links())
    write("shard-link", "Messages between shards", shard_links())


if __name__ == "__main__":
    main()

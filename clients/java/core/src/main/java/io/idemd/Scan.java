package io.idemd;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayDeque;
import java.util.Arrays;
import java.util.List;
import java.util.Queue;

/**
 * Reads the abandoned records of one name, from one primary after the other, and holds one page of them.
 *
 * <p>A failed step is repeated with its cursor. A server that has not issued that cursor begins its scan again, so a
 * restart or a failover hides no record.
 */
final class Scan {
    private static final byte[] START = "0".getBytes(UTF_8);

    private record Page(byte[] cursor, List<Inspection> records) {}

    private final Store store;
    private final Retries retries;
    private final String prefix;
    private final String name;
    private final Queue<Inspection> records = new ArrayDeque<>();

    /** One slot of each unfinished shard, or null before the first step. */
    private Queue<Integer> shards;

    private byte[] cursor = START;

    Scan(Store store, Retries retries, String prefix, String name) {
        this.store = store;
        this.retries = retries;
        this.prefix = prefix;
        this.name = name;
    }

    /** Returns null at the end. It throws {@code STORE} if the server stays unavailable. */
    Inspection next() {
        if (shards == null) {
            shards = new ArrayDeque<>(retries.send(
                    "the lookup of the primaries", 0, () -> store.shards().join()));
        }
        while (records.isEmpty() && !shards.isEmpty()) {
            step(shards.element());
        }
        return records.poll();
    }

    private void step(int slot) {
        Page page = retries.send(
                "IDEMSCAN",
                slot,
                () -> store.scan(slot, cursor, prefix, name)
                        .thenApply(Scan::parse)
                        .join());
        records.addAll(page.records);
        cursor = page.cursor;
        if (Arrays.equals(cursor, START)) {
            shards.remove();
        }
    }

    private static Page parse(List<Object> reply) {
        if (reply.size() >= 2 && reply.get(0) instanceof byte[] cursor && reply.get(1) instanceof List<?> items) {
            return new Page(cursor, items.stream().map(Scan::parseRecord).toList());
        }
        throw StoreFailure.unexpectedReply();
    }

    private static Inspection parseRecord(Object item) {
        Inspection record = item instanceof List<?> fields ? Inspection.parse(fields) : null;
        if (record == null || record.key() == null || record.holdEnd() == null) {
            throw StoreFailure.unexpectedReply();
        }
        return record;
    }
}

package io.idemd;

import java.time.Instant;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletionException;

/**
 * A record, as INSPECT and IDEMSCAN show it. The owner is null if the key has no record. Only IDEMSCAN gives the key,
 * and a time is null if the record has no such field.
 *
 * @param seenAt the time of the reply, on the server's clock
 */
record Inspection(
        byte[] key,
        byte[] fingerprint,
        byte[] owner,
        boolean isPending,
        Instant createdAt,
        Instant holdEnd,
        Instant seenAt,
        Label label) {
    private static final Inspection MISSING = new Inspection(null, null, null, false, null, null, null, Label.NONE);

    /** Sends INSPECT once, and waits for the reply or the store's timeout. It throws only StoreFailure. */
    static Inspection of(Store store, String fullKey) {
        try {
            return store.send(Store.words(fullKey, "INSPECT"), () -> true)
                    .thenApply(reply -> reply.isEmpty() || reply.get(0) == null ? MISSING : parse(reply))
                    .join();
        } catch (CompletionException e) {
            throw StoreFailure.of(e);
        }
    }

    /** Reads the names and values of a record's fields. */
    static Inspection parse(List<?> reply) {
        Map<String, Object> fields = new HashMap<>();
        for (int at = 0; at + 1 < reply.size(); at += 2) {
            fields.put(Store.text(reply.get(at)), reply.get(at + 1));
        }
        if (fields.get("owner") instanceof byte[] owner
                && fields.get("state") instanceof byte[] state
                && fields.get("fingerprint") instanceof byte[] fingerprint
                && fields.get("deadline_ms") instanceof Long deadlineMs
                && fields.get("ttl_ms") instanceof Long ttlMs) {
            return new Inspection(
                    fields.get("key") instanceof byte[] key ? key : null,
                    fingerprint,
                    owner,
                    Store.text(state).equals("pending"),
                    time(fields.get("created_ms")),
                    time(fields.get("hold_until_ms")),
                    time(deadlineMs - ttlMs),
                    Label.parse(text(fields.get("name")), text(fields.get("note"))));
        }
        throw StoreFailure.unexpectedReply();
    }

    private static Instant time(Object field) {
        return field instanceof Long ms ? Instant.ofEpochMilli(ms) : null;
    }

    private static String text(Object field) {
        return field instanceof byte[] ? Store.text(field) : "";
    }

    boolean isPendingUnder(byte[] expected) {
        return isPending && Arrays.equals(owner, expected);
    }

    boolean hasOtherOwnerThan(byte[] expected) {
        return owner != null && !Arrays.equals(owner, expected);
    }
}

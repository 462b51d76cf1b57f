package io.idemd;

import java.time.Instant;
import java.time.temporal.ChronoUnit;

/**
 * The record that a call asks for. The key and the fingerprint are those that the server stores. The creation time can
 * be null, and only a kept record can have one.
 *
 * <p>A takeover sends BEGIN with REPEAT. The attempt before it may have had its effect, so a takeover never gets ABORT.
 * That would let the work run at any age.
 */
record Claim(
        String key,
        String fingerprint,
        Times times,
        Keep keep,
        Instant createdAt,
        Encryption.Key encryptionKey,
        Marks marks,
        Label label,
        boolean wantsFence,
        boolean isTakeover) {
    /** {@code repeatForMs} is 0 unless the work is repeatable. */
    record Times(long retentionMs, long holdMs, long renewForMs, long repeatForMs) {}

    /** The life of a record that gets no result. */
    enum Keep {
        /** It expires one retention after BEGIN. */
        NO,
        /** It expires when its retries have ended for seven days, or for the retention if that is longer. */
        SLIDING,
        /** It stays until it is resolved. */
        ALWAYS
    }

    boolean isKept() {
        return keep != Keep.NO;
    }

    /**
     * Returns the operation's current age, by which the server tells a late retry from a new operation. It rounds down,
     * because a higher age would put a new server's first operations before its horizon. The clock of the operation's
     * creator can be ahead, which gives the age 0.
     */
    long ageMs() {
        return Math.max(0, ChronoUnit.MILLIS.between(createdAt, Instant.now()));
    }

    String derive(String name) {
        return marks.isHttp() ? DerivedIds.ofRequest(name, key, fingerprint) : DerivedIds.ofOperation(name, key);
    }

    /** An attempt without the mark may have charged without the provider's key. */
    boolean mayTakeOverFrom(String abandonedOwner) {
        return marks.isRepeatable() && Marks.of(abandonedOwner).isRepeatable();
    }

    Claim withFingerprint(String other) {
        return new Claim(key, other, times, keep, createdAt, encryptionKey, marks, label, wantsFence, isTakeover);
    }

    Claim takeover() {
        return new Claim(key, fingerprint, times, keep, createdAt, encryptionKey, marks, label, wantsFence, true);
    }
}

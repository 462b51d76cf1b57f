package io.idemd;

/** The record that a call or a step asks for. The key is the full key. Only a kept record can have an age.
 *
 * <p>{@code repeatMs} is the argument of REPEAT, or 0. The attempt before a repeat may have had its effect, so a repeat never gets ABORT. That would let the step run at any age.
 */
record Claim(
        String key,
        StoredFingerprint storedFingerprint,
        Times times,
        boolean isKept,
        Age age,
        Encryption.Key encryptionKey,
        String ownerMark,
        boolean wantsFence,
        long repeatMs) {
    /** Tells idemctl that the result is a response, and which formula derives the ids. */
    static final String HTTP_MARK = "http-";

    record Times(long retentionMs, long holdMs, long renewForMs, long waitMs, long resumeForMs) {}

    String fingerprint() {
        return storedFingerprint.value();
    }

    String derive(String name) {
        return ownerMark.endsWith(HTTP_MARK)
                ? DerivedIds.ofRequest(name, key, fingerprint())
                : DerivedIds.ofOperation(name, key);
    }

    Claim withOtherFingerprint() {
        return new Claim(
                key, storedFingerprint.otherForm(), times, isKept, age, encryptionKey, ownerMark, wantsFence, repeatMs);
    }

    Claim repeating(long repeatForMs) {
        return new Claim(key, storedFingerprint, times, isKept, age, encryptionKey, ownerMark, wantsFence, repeatForMs);
    }

    /** The fingerprint of the step's input can be null. */
    Claim step(String name, StoredFingerprint input, Age operationAge, String mark) {
        long waitMs = times.holdMs;
        var stepTimes = new Times(times.resumeForMs, times.holdMs, times.renewForMs, waitMs, times.resumeForMs);
        return new Claim(
                key + "#" + name,
                storedFingerprint.ofStep(input),
                stepTimes,
                true,
                operationAge,
                encryptionKey,
                mark,
                false,
                0);
    }
}

package io.idemd;

/**
 * The record that a call or a step asks for. The key is the full key. Only a kept record can have an age.
 *
 * <p>A takeover sends BEGIN with REPEAT. The attempt before it may have had its effect, so a takeover never gets ABORT.
 * That would let the work run at any age.
 */
record Claim(
        String key,
        StoredFingerprint storedFingerprint,
        Times times,
        boolean isKept,
        Age age,
        Encryption.Key encryptionKey,
        Marks marks,
        boolean wantsFence,
        boolean isTakeover) {
    /** {@code repeatForMs} is 0 unless the work is repeatable. */
    record Times(long retentionMs, long holdMs, long renewForMs, long waitMs, long resumeForMs, long repeatForMs) {}

    String fingerprint() {
        return storedFingerprint.value();
    }

    String derive(String name) {
        return marks.mode() == Marks.Mode.HTTP
                ? DerivedIds.ofRequest(name, key, fingerprint())
                : DerivedIds.ofOperation(name, key);
    }

    boolean isResumable() {
        return marks.mode() == Marks.Mode.RESUMABLE;
    }

    /** An operation without the mark may have charged without the provider's key. Steps have no such mark. */
    boolean mayTakeOverFrom(String abandonedOwner) {
        return times.repeatForMs > 0 && (!marks.isRepeatable() || Marks.saysRepeatable(abandonedOwner));
    }

    Claim withOtherFingerprint() {
        return new Claim(
                key, storedFingerprint.otherForm(), times, isKept, age, encryptionKey, marks, wantsFence, isTakeover);
    }

    Claim takeover() {
        return new Claim(key, storedFingerprint, times, isKept, age, encryptionKey, marks, wantsFence, true);
    }

    /** The fingerprint of the step's input can be null. */
    Claim step(String name, StoredFingerprint input, Age operationAge, long repeatForMs) {
        long waitMs = times.holdMs;
        var stepTimes =
                new Times(times.resumeForMs, times.holdMs, times.renewForMs, waitMs, times.resumeForMs, repeatForMs);
        return new Claim(
                key + "#" + name,
                storedFingerprint.ofStep(input),
                stepTimes,
                true,
                operationAge,
                encryptionKey,
                marks.ofStep(),
                false,
                false);
    }
}

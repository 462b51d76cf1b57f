package io.idemd;

import java.util.List;

/** The record that a call or a step asks for. The key is the full key, and the fingerprints have their stored form. */
record Claim(
        String key,
        List<String> fingerprints,
        Times times,
        Encryption.Key encryptionKey,
        String ownerMark,
        boolean wantsFence) {
    record Times(long retentionMs, long holdMs, long renewForMs, long waitMs) {}

    String fingerprint() {
        return fingerprints.get(0);
    }

    Claim withOtherFingerprint() {
        return new Claim(key, List.of(fingerprints.get(1), fingerprint()), times, encryptionKey, ownerMark, wantsFence);
    }

    Claim step(String name, String mark) {
        List<String> derived = fingerprints.stream()
                .map(each -> Fingerprints.digest("step\0" + each))
                .toList();
        var waitingOneHold = new Times(times.retentionMs, times.holdMs, times.renewForMs, times.holdMs);
        return new Claim(key + "#" + name, derived, waitingOneHold, encryptionKey, mark, false);
    }
}

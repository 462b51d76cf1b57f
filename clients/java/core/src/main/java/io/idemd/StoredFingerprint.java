package io.idemd;

/**
 * A fingerprint as the server stores it. During the migration to a key ring, a record can have the plain form instead
 * of the usual one. Otherwise both forms are equal.
 */
record StoredFingerprint(String usual, String plain, boolean usesPlain) {
    static StoredFingerprint of(String onlyForm) {
        return new StoredFingerprint(onlyForm, onlyForm, false);
    }

    String value() {
        return usesPlain ? plain : usual;
    }

    boolean hasOtherForm() {
        return !usual.equals(plain);
    }

    StoredFingerprint otherForm() {
        return new StoredFingerprint(usual, plain, !usesPlain);
    }

    /** Returns the fingerprint of a step of this operation. The fingerprint of the step's input can be null. */
    StoredFingerprint ofStep(StoredFingerprint input) {
        return new StoredFingerprint(
                Fingerprints.digest("step\0" + usual + (input == null ? "" : "\0" + input.usual)),
                Fingerprints.digest("step\0" + plain + (input == null ? "" : "\0" + input.plain)),
                usesPlain);
    }
}

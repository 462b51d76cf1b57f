package io.idemd;

import java.nio.ByteBuffer;
import java.util.UUID;

/** Computes the idempotency keys for providers. All libraries and idemctl use the same formulas. */
final class DerivedIds {
    private DerivedIds() {}

    static String ofOperation(String name, String fullKey) {
        byte[] hash = Fingerprints.sha256("derive\0" + Check.name(name) + "\0" + fullKey);
        hash[6] = (byte) (hash[6] & 0x0f | 0x80);
        hash[8] = (byte) (hash[8] & 0x3f | 0x80);
        ByteBuffer bytes = ByteBuffer.wrap(hash);
        return new UUID(bytes.getLong(), bytes.getLong()).toString();
    }

    /** After the retention, a client can reuse its key for another request, which needs another id. */
    static String ofRequest(String name, String fullKey, String storedFingerprint) {
        return ofOperation(name, fullKey + "\0" + storedFingerprint);
    }
}

package io.idemd.spring;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.nio.ByteBuffer;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.HexFormat;

/** SHA-256 over fields that each follow their length, as in crates/http-format/src/hash.rs. */
final class FieldHash {
    private final MessageDigest digest;

    FieldHash() {
        try {
            digest = MessageDigest.getInstance("SHA-256");
        } catch (NoSuchAlgorithmException e) {
            throw new IllegalStateException("this JVM lacks SHA-256", e);
        }
    }

    /** A null differs from an empty field. */
    FieldHash add(byte[] field) {
        digest.update(ByteBuffer.allocate(Long.BYTES)
                .putLong(field == null ? -1 : field.length)
                .array());
        if (field != null) {
            digest.update(field);
        }
        return this;
    }

    FieldHash add(String... fields) {
        for (String field : fields) {
            add(field == null ? null : field.getBytes(UTF_8));
        }
        return this;
    }

    String hex() {
        return HexFormat.of().formatHex(digest.digest());
    }
}

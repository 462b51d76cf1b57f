package io.idemd;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import io.idemd.IdemException.Kind;
import java.nio.ByteBuffer;
import java.security.GeneralSecurityException;
import java.security.SecureRandom;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.regex.Pattern;
import javax.crypto.Cipher;
import javax.crypto.KDF;
import javax.crypto.Mac;
import javax.crypto.SecretKey;
import javax.crypto.spec.GCMParameterSpec;
import javax.crypto.spec.HKDFParameterSpec;
import javax.crypto.spec.SecretKeySpec;

/** Encrypts results and hides fingerprints, as docs/internals/libraries.md says. The ring can be null. */
final class Encryption {
    static final String KEY_ID_RULE = "a key id must have 1 to 128 printable ASCII characters without spaces";

    private static final Pattern KEY_ID = Pattern.compile("[!-~]{1,128}");
    private static final SecureRandom RANDOM = new SecureRandom();
    private static final int MAGIC = 0xff494445;
    private static final byte VERSION = 1;
    private static final int ID_OFFSET = 6;
    private static final int SECRET_BYTES = 32;
    private static final int SALT_BYTES = 32;
    private static final int AES_KEY_BYTES = 32;
    private static final int TAG_BYTES = 16;

    record Key(String id, byte[] secret) {}

    /** Tells idemctl the ring, as a mark of each owner. It is null without a ring. */
    final String ringId;

    final boolean allowPlaintext;

    private final KeyRing ring;
    private final byte[] fingerprintSecret;

    Encryption(KeyRing ring, boolean allowPlaintext) {
        Check.that(ring != null || !allowPlaintext, "allowPlaintext needs keyRing");
        this.ring = ring;
        this.allowPlaintext = allowPlaintext;
        fingerprintSecret = ring == null
                ? null
                : Check.given("keyRing.fingerprintSecret", ring.fingerprintSecret())
                        .clone();
        Check.that(
                ring == null || fingerprintSecret.length == SECRET_BYTES,
                "keyRing.fingerprintSecret must have 32 bytes");
        ringId = ring == null ? null : hide("owner").substring(0, 8);
    }

    static boolean isKeyId(String id) {
        return id != null && KEY_ID.matcher(id).matches();
    }

    static byte[] random(int length) {
        byte[] bytes = new byte[length];
        RANDOM.nextBytes(bytes);
        return bytes;
    }

    /** Returns the fingerprint that the server stores. */
    String fingerprint(String given) {
        return ring == null || given.equals(Call.NO_FINGERPRINT) ? given : hide(given);
    }

    Key currentKey(String fullKey) {
        if (ring == null) {
            return null;
        }
        String id = ask("the current key", () -> ring.currentKeyId(fullKey));
        if (!isKeyId(id)) {
            throw new IdemException(Kind.KEY_UNAVAILABLE, KEY_ID_RULE);
        }
        return new Key(id, secret(id));
    }

    /** Returns a new array, so that a repeated COMPLETE has the same bytes even if the application reuses its own. */
    byte[] encrypt(Claim claim, byte[] plain) throws GeneralSecurityException {
        if (ring == null) {
            return plain.clone();
        }
        byte[] id = claim.encryptionKey().id().getBytes(UTF_8);
        byte[] header = ByteBuffer.allocate(ID_OFFSET + id.length + SALT_BYTES)
                .putInt(MAGIC)
                .put(VERSION)
                .put((byte) id.length)
                .put(id)
                .put(random(SALT_BYTES))
                .array();
        byte[] stored = Arrays.copyOf(header, header.length + plain.length + TAG_BYTES);
        cipher(Cipher.ENCRYPT_MODE, claim.encryptionKey().secret(), header, claim)
                .doFinal(plain, 0, plain.length, stored, header.length);
        return stored;
    }

    byte[] decrypt(Claim claim, byte[] stored) {
        if (stored.length < Integer.BYTES || ByteBuffer.wrap(stored).getInt() != MAGIC) {
            require(ring == null || allowPlaintext, "the result is not encrypted; set allowPlaintext for a migration");
            return stored;
        }
        require(ring != null, "the result is encrypted; set keyRing");
        String damaged = "the encrypted result is damaged, or has a newer format";
        require(stored.length > ID_OFFSET && stored[Integer.BYTES] == VERSION, damaged);
        int idLength = Byte.toUnsignedInt(stored[ID_OFFSET - 1]);
        int headerEnd = ID_OFFSET + idLength + SALT_BYTES;
        require(stored.length >= headerEnd + TAG_BYTES, damaged);
        String id = new String(stored, ID_OFFSET, idLength, ISO_8859_1);
        require(isKeyId(id), damaged);
        try {
            return cipher(Cipher.DECRYPT_MODE, secret(id), Arrays.copyOf(stored, headerEnd), claim)
                    .doFinal(stored, headerEnd, stored.length - headerEnd);
        } catch (GeneralSecurityException e) {
            throw new IdemException(
                    Kind.UNDECODABLE, "the key " + id + " is wrong, or the result was changed or moved");
        }
    }

    private static void require(boolean condition, String detail) {
        if (!condition) {
            throw new IdemException(Kind.UNDECODABLE, detail);
        }
    }

    private byte[] secret(String id) {
        byte[] secret = ask("the key " + id, () -> ring.secret(id));
        if (secret == null || secret.length != SECRET_BYTES) {
            throw new IdemException(Kind.KEY_UNAVAILABLE, "the ring has no secret of 32 bytes for the key " + id);
        }
        // The ring may erase its own copy during the work.
        return secret.clone();
    }

    private static <T> T ask(String subject, Callable<T> question) {
        try {
            return question.call();
        } catch (KeyRing.DestroyedException e) {
            throw new IdemException(Kind.KEY_DESTROYED, subject);
        } catch (Throwable e) {
            throw IdemException.ofCallback(Kind.KEY_UNAVAILABLE, subject, e);
        }
    }

    private static Cipher cipher(int mode, byte[] secret, byte[] header, Claim claim) throws GeneralSecurityException {
        byte[] salt = Arrays.copyOfRange(header, header.length - SALT_BYTES, header.length);
        var derivation = HKDFParameterSpec.ofExtract()
                .addSalt(salt)
                .addIKM(secret)
                .thenExpand("idemd result 1".getBytes(UTF_8), AES_KEY_BYTES);
        SecretKey aesKey = KDF.getInstance("HKDF-SHA256").deriveKey("AES", derivation);
        Cipher cipher = Cipher.getInstance("AES/GCM/NoPadding");
        // Each AES key encrypts one result, so the nonce is constant.
        cipher.init(mode, aesKey, new GCMParameterSpec(8 * TAG_BYTES, new byte[12]));
        for (byte[] field :
                List.of(header, claim.key().getBytes(UTF_8), claim.fingerprint().getBytes(UTF_8))) {
            cipher.updateAAD(
                    ByteBuffer.allocate(Integer.BYTES).putInt(field.length).array());
            cipher.updateAAD(field);
        }
        return cipher;
    }

    private String hide(String fingerprint) {
        try {
            Mac mac = Mac.getInstance("HmacSHA256");
            mac.init(new SecretKeySpec(fingerprintSecret, "HmacSHA256"));
            return HexFormat.of().formatHex(mac.doFinal(fingerprint.getBytes(UTF_8)));
        } catch (GeneralSecurityException e) {
            throw new IllegalStateException("this JVM lacks HMAC-SHA-256", e);
        }
    }
}

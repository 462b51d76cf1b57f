package io.idemd;

import java.nio.file.Path;

/**
 * The keys that encrypt results. The library calls the ring on the caller's thread, and caches no key.
 *
 * <p>A {@link DestroyedException} fails the call with {@code KEY_DESTROYED}. Any other exception fails it with {@code
 * KEY_UNAVAILABLE}. The work does not run in either case.
 */
public interface KeyRing {
    /** {@return the 32 bytes that hide fingerprints} They must never change. */
    byte[] fingerprintSecret();

    /**
     * Chooses the key for a new result. Distribute a key to all workers before this method names it.
     *
     * @param fullKey the executor's prefix and the call's key
     * @return 1 to 128 printable ASCII characters without spaces
     * @throws Exception if the ring cannot choose a key
     */
    String currentKeyId(String fullKey) throws Exception;

    /**
     * Looks up a key.
     *
     * @param keyId the current id, or that of a stored result
     * @return the secret of 32 bytes, or null if the ring does not know the id
     * @throws Exception if the key is destroyed, or the lookup fails
     */
    byte[] secret(String keyId) throws Exception;

    /**
     * {@return the ring in a key file} The file is read once.
     *
     * @param file JSON with {@code fingerprint_secret}, {@code current} and {@code keys}
     * @throws IdemException of the kind {@code INVALID} if the file is unreadable or malformed
     */
    static KeyRing fromFile(Path file) {
        return new KeyFile(Check.given("the key file", file));
    }

    /** A ring throws this exception for a key that will never exist again. */
    final class DestroyedException extends Exception {
        private static final long serialVersionUID = 1;

        /** Creates the exception. */
        public DestroyedException() {}
    }
}

package io.idemd;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.nio.ByteBuffer;

/**
 * Converts values to stored bytes and back. Many threads use one codec at once.
 *
 * <p>The library reports only the class of a codec's exception, because its message can quote the result. It keeps
 * the message of {@link IdemException#invalid}.
 *
 * @param <T> the type of the values
 */
public interface Codec<T> {
    /**
     * Encodes a value.
     *
     * @param value the value of the work or of a resolver
     * @return at most 4 MiB
     * @throws Exception to fail the call with {@code UNSTORABLE}
     */
    byte[] encode(T value) throws Exception;

    /**
     * Decodes a result, which an earlier release of the application may have stored.
     *
     * @param bytes the result
     * @return the value
     * @throws Exception to fail the call with {@code UNDECODABLE}
     */
    T decode(byte[] bytes) throws Exception;

    /** {@return a codec for strings, which rejects null and malformed text} */
    static Codec<String> utf8() {
        return new Codec<>() {
            @Override
            public byte[] encode(String value) {
                return Check.text("the value", value).getBytes(UTF_8);
            }

            @Override
            public String decode(byte[] bytes) throws IOException {
                return UTF_8.newDecoder().decode(ByteBuffer.wrap(bytes)).toString();
            }
        };
    }

    /** {@return a codec that stores bytes unchanged, and rejects null} */
    static Codec<byte[]> bytes() {
        return new Codec<>() {
            @Override
            public byte[] encode(byte[] value) {
                return value;
            }

            @Override
            public byte[] decode(byte[] bytes) {
                return bytes;
            }
        };
    }
}

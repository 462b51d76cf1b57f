package io.idemd.spring;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import io.idemd.Codec;
import io.idemd.IdemException;
import java.io.ByteArrayOutputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.regex.Pattern;

/**
 * A response in the envelope that all HTTP adapters and idemctl share. crates/http-format/src/envelope.rs defines the
 * format. The names of the headers are in lower case.
 */
record StoredResponse(int status, List<Header> headers, byte[] body) {
    record Header(String name, String value) {}

    static final int BODY_BYTES_MAX = 1 << 20;

    /** The headers that a controller always stores, in the order of the envelope. */
    static final List<String> STORED = List.of("content-type", "content-language", "etag", "last-modified", "location");

    /** Such a header has its index plus one in the envelope. Any other header has {@link #NAMED} and its name. */
    private static final List<String> NUMBERED = STORED.subList(0, 4);

    private static final int NAMED = 5;
    private static final int VERSION = 1;
    private static final int HEADER_BYTES_MAX = 8192;
    private static final int HEADER_VALUES_MAX = 255;
    private static final Pattern NAME = Pattern.compile("[a-z0-9!#$%&'*+.^_`|~-]{1,255}");
    private static final Pattern VALUE = Pattern.compile("[\\t\\x20-\\x7e\\x80-\\xff]*");
    private static final Set<String> FORBIDDEN = Set.of(
            "authentication-info",
            "authorization",
            "connection",
            "content-encoding",
            "content-length",
            "content-range",
            "cookie",
            "keep-alive",
            "proxy-authenticate",
            "proxy-authentication-info",
            "proxy-authorization",
            "proxy-connection",
            "set-cookie",
            "set-cookie2",
            "te",
            "trailer",
            "transfer-encoding",
            "upgrade",
            "www-authenticate");

    static final Codec<Object> CODEC = new Codec<>() {
        @Override
        public byte[] encode(Object response) throws IOException {
            return ((StoredResponse) response).encode();
        }

        @Override
        public Object decode(byte[] envelope) {
            return StoredResponse.decode(envelope);
        }
    };

    static boolean allowsBody(int status) {
        return status != 204 && status != 205 && status != 304;
    }

    /** Returns the response to a retry. The Node package marks a stored error with a header named idemd-*. */
    StoredResponse asReplay() {
        var replayed = new ArrayList<>(headers);
        replayed.removeIf(header -> header.name.startsWith("idemd-"));
        replayed.add(new Header("Idempotent-Replayed", "true"));
        return new StoredResponse(status, replayed, body);
    }

    byte[] encode() throws IOException {
        check();
        var bytes = new ByteArrayOutputStream();
        var out = new DataOutputStream(bytes);
        out.writeByte(VERSION);
        out.writeShort(status);
        out.writeByte(headers.size());
        for (Header header : headers) {
            out.writeByte(number(header));
            if (number(header) == NAMED) {
                out.writeByte(header.name.length());
                out.writeBytes(header.name);
            }
            out.writeShort(header.value.length());
            out.writeBytes(header.value);
        }
        out.writeInt(body.length);
        out.write(body);
        return bytes.toByteArray();
    }

    /** Accepts only the exact output of {@link #encode}. */
    static StoredResponse decode(byte[] envelope) {
        ByteBuffer in = ByteBuffer.wrap(envelope);
        require(in.get() == VERSION, "the result is not a response, or is from a newer release");
        int status = in.getShort();
        var headers = new ArrayList<Header>();
        for (int left = Byte.toUnsignedInt(in.get()); left > 0; left--) {
            int number = in.get();
            String name = number == NAMED ? text(in, Byte.toUnsignedInt(in.get())) : NUMBERED.get(number - 1);
            var header = new Header(name, text(in, Short.toUnsignedInt(in.getShort())));
            require(number == number(header), "a numbered header has a name");
            headers.add(header);
        }
        require(in.getInt() == in.remaining(), "the body has the wrong length");
        var response = new StoredResponse(status, headers, take(in, in.remaining()));
        response.check();
        return response;
    }

    private void check() {
        require(status >= 200 && status <= 999, "the status is not from 200 to 999");
        require(body.length <= (allowsBody(status) ? BODY_BYTES_MAX : 0), "the body is too large");
        int previous = 1;
        for (Header header : headers) {
            require(number(header) >= previous, "the headers are out of order");
            require(mayHaveHeader(header.name), "a header is forbidden");
            require(VALUE.matcher(header.value).matches(), "a header has an invalid character");
            previous = number(header);
        }
        require(headersFit(), "the headers are too large");
    }

    static boolean mayHaveHeader(String name) {
        return NAME.matcher(name).matches() && !FORBIDDEN.contains(name);
    }

    boolean headersFit() {
        int bytes = headers.stream()
                .mapToInt(header -> header.value.length() + (number(header) == NAMED ? header.name.length() : 0))
                .sum();
        return headers.size() <= HEADER_VALUES_MAX && bytes <= HEADER_BYTES_MAX;
    }

    private static int number(Header header) {
        return NUMBERED.contains(header.name) ? NUMBERED.indexOf(header.name) + 1 : NAMED;
    }

    private static String text(ByteBuffer in, int length) {
        return new String(take(in, length), ISO_8859_1);
    }

    private static byte[] take(ByteBuffer in, int length) {
        byte[] bytes = new byte[length];
        in.get(bytes);
        return bytes;
    }

    private static void require(boolean condition, String fault) {
        if (!condition) {
            throw IdemException.invalid(fault);
        }
    }
}

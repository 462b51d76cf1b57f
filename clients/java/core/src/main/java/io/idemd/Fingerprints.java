package io.idemd;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.math.BigDecimal;
import java.math.BigInteger;
import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.util.Arrays;
import java.util.Comparator;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.stream.Collectors;

/** Makes fingerprints that are equal in all idemd libraries. */
public final class Fingerprints {
    private static final Comparator<String> BY_CODE_POINT =
            Comparator.comparing(text -> text.codePoints().toArray(), Arrays::compare);

    private Fingerprints() {}

    /**
     * {@return the hexadecimal SHA-256 of a string's UTF-8, or of another value's compact JSON with sorted keys}
     *
     * <p>A {@code UUID} counts as a string. A {@code BigDecimal} counts without trailing zeros. Only integers and
     * strings are equal in all languages.
     *
     * @param value null, a string, boolean, integer, {@code BigDecimal} or {@code UUID}, or a list or map of those
     * @throws IdemException of the kind {@code INVALID} for other types, whose text or order can differ between JVMs
     */
    public static String digest(Object value) {
        String text = value instanceof String || value instanceof UUID ? value.toString() : json(value);
        return HexFormat.of().formatHex(sha256(Check.text("the value of digest", text)));
    }

    static byte[] sha256(String text) {
        try {
            return MessageDigest.getInstance("SHA-256").digest(text.getBytes(UTF_8));
        } catch (GeneralSecurityException e) {
            throw new IllegalStateException("this JVM lacks SHA-256", e);
        }
    }

    private static String json(Object value) {
        if (value == null
                || value instanceof Boolean
                || value instanceof Byte
                || value instanceof Short
                || value instanceof Integer
                || value instanceof Long
                || value instanceof BigInteger) {
            return String.valueOf(value);
        }
        if (value instanceof BigDecimal number) {
            // The plain form of a client's 1e999999999 would fill the heap.
            Check.that(Math.abs((long) number.scale()) <= 1000, "digest needs a scale of -1000 to 1000");
            return number.stripTrailingZeros().toPlainString();
        }
        if (value instanceof String || value instanceof UUID) {
            return quote(value.toString());
        }
        if (value instanceof List<?> list) {
            return list.stream().map(Fingerprints::json).collect(Collectors.joining(",", "[", "]"));
        }
        if (value instanceof Map<?, ?> map) {
            Check.that(map.keySet().stream().allMatch(String.class::isInstance), "digest needs strings as map keys");
            return map.keySet().stream()
                    .map(String.class::cast)
                    .sorted(BY_CODE_POINT)
                    .map(key -> quote(key) + ":" + json(map.get(key)))
                    .collect(Collectors.joining(",", "{", "}"));
        }
        throw IdemException.invalid("digest cannot encode a " + value.getClass().getName()
                + "; pass strings, integers, BigDecimals, lists and maps");
    }

    private static String quote(String text) {
        var out = new StringBuilder("\"");
        for (char c : text.toCharArray()) {
            int escape = "\"\\\b\f\n\r\t".indexOf(c);
            if (escape >= 0) {
                out.append('\\').append("\"\\bfnrt".charAt(escape));
            } else if (c < ' ') {
                out.append("\\u").append(HexFormat.of().toHexDigits(c));
            } else {
                out.append(c);
            }
        }
        return out.append('"').toString();
    }
}

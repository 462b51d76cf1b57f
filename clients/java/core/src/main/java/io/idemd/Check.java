package io.idemd;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.regex.Pattern;

/** Checks arguments. No message quotes a string, because it can be a secret. */
final class Check {
    static final long LONGEST_MS = Duration.ofDays(90).toMillis();

    private static final Pattern NAME = Pattern.compile("[\\w.:-]{1,64}");

    private Check() {}

    static void that(boolean condition, String message) {
        if (!condition) {
            throw IdemException.invalid(message);
        }
    }

    static <T> T given(String name, T value) {
        if (value == null) {
            throw IdemException.invalid(name + " must not be null");
        }
        return value;
    }

    /** Java encodes each lone surrogate as "?", so two different keys could name one record. */
    static String text(String name, String value) {
        given(name, value);
        for (int at = 0; at < value.length(); ) {
            int point = value.codePointAt(at);
            if (point >= Character.MIN_SURROGATE && point <= Character.MAX_SURROGATE) {
                throw IdemException.invalid(name + " must not contain a lone surrogate");
            }
            at += Character.charCount(point);
        }
        return value;
    }

    static String filled(String name, String value) {
        if (text(name, value).isEmpty()) {
            throw IdemException.invalid(name + " must not be empty");
        }
        return value;
    }

    static String name(String name) {
        that(name != null && NAME.matcher(name).matches(), "a name must have 1 to 64 characters of A-Za-z0-9_.:-");
        return name;
    }

    static String fingerprint(String value) {
        that(
                filled("fingerprint", value).getBytes(UTF_8).length <= 128,
                "fingerprint must have 1 to 128 bytes; use Fingerprints.digest");
        return value;
    }

    static long millis(String name, Duration value, long min, long max) {
        if (given(name, value).compareTo(Duration.ofMillis(min)) < 0
                || value.compareTo(Duration.ofMillis(max)) > 0
                || value.getNano() % 1_000_000 != 0) {
            throw IdemException.invalid(
                    name + " is " + value + ", expected " + min + " to " + max + " whole milliseconds");
        }
        return value.toMillis();
    }
}

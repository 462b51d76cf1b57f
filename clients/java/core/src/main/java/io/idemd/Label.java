package io.idemd;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.HexFormat;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Says what an unfinished operation is. The server stores the trace id and the application's text as one note. Each
 * part is empty if it is absent.
 */
record Label(String name, String text, String traceId) {
    static final Label NONE = new Label("", "", "");
    static final int BYTES_MAX = 256;

    private static final int DERIVED_BYTES_MAX = 128;
    private static final int DERIVED_START_BYTES = 111;
    private static final int DERIVED_HASH_BYTES = 8;

    private static final Pattern TRACE_ID = Pattern.compile("(?!0{32})[0-9a-f]{32}");
    private static final Pattern TRACED_NOTE = Pattern.compile("trace=([0-9a-f]{32})(?: (.*))?", Pattern.DOTALL);

    /** A text that is too long fails, because a cut text could name another order. The trace id is only left out. */
    static Label of(String name, String text, String traceId) {
        var plain = new Label(name, text, "");
        Check.that(plain.fits(), "name and note must have at most 256 bytes of UTF-8 together");
        if (traceId.isEmpty() || !TRACE_ID.matcher(traceId).matches()) {
            return plain;
        }
        var traced = new Label(name, text, traceId);
        return traced.fits() ? traced : plain;
    }

    /** Reads the label of a record. */
    static Label parse(String name, String note) {
        Matcher traced = TRACED_NOTE.matcher(note);
        if (!traced.matches()) {
            return new Label(name, note, "");
        }
        return new Label(name, traced.group(2) == null ? "" : traced.group(2), traced.group(1));
    }

    /** Shortens a name that the application has not chosen, so that it leaves room for a note. */
    static String derivedName(String full) {
        byte[] bytes = full.getBytes(UTF_8);
        if (bytes.length <= DERIVED_BYTES_MAX) {
            return full;
        }
        int end = DERIVED_START_BYTES;
        while (isContinuation(bytes[end])) {
            end--;
        }
        String hash = HexFormat.of().formatHex(Fingerprints.sha256(full), 0, DERIVED_HASH_BYTES);
        return new String(bytes, 0, end, UTF_8) + "~" + hash;
    }

    private static boolean isContinuation(byte unit) {
        return (unit & 0xc0) == 0x80;
    }

    /** Returns the argument of NOTE. */
    String note() {
        if (traceId.isEmpty()) {
            return text;
        }
        return "trace=" + traceId + (text.isEmpty() ? "" : " " + text);
    }

    private boolean fits() {
        return name.getBytes(UTF_8).length + note().getBytes(UTF_8).length <= BYTES_MAX;
    }
}

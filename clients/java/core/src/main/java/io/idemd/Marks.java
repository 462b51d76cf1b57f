package io.idemd;

import java.util.HexFormat;
import java.util.regex.Pattern;

/**
 * Writes and reads the marks of an owner, which tell idemctl and later attempts what kind of code made the record:
 * {@code [enc-XXXXXXXX-][http-|http-gateway-][repeatable-]TOKEN[-forgotten]}.
 *
 * @param ringId eight hexadecimal digits that identify the key ring, or null
 */
record Marks(String ringId, boolean isHttp, boolean isRepeatable) {
    /** The server appends this to the owner of a record that it may have lost. */
    static final String FORGOTTEN = "-forgotten";

    private static final Pattern REPEATABLE = Pattern.compile("(enc-[0-9a-f]{8}-)?(http-|http-gateway-)?repeatable-");

    private static final Pattern HTTP = Pattern.compile("(enc-[0-9a-f]{8}-)?http-");

    String newOwner() {
        return (ringId == null ? "" : "enc-" + ringId + "-")
                + (isHttp ? "http-" : "")
                + (isRepeatable ? "repeatable-" : "")
                + HexFormat.of().formatHex(Encryption.random(16));
    }

    static boolean saysHttp(String owner) {
        return HTTP.matcher(owner).lookingAt();
    }

    static boolean saysRepeatable(String owner) {
        return REPEATABLE.matcher(owner).lookingAt();
    }

    static boolean saysForgotten(String owner) {
        return owner.endsWith(FORGOTTEN);
    }
}

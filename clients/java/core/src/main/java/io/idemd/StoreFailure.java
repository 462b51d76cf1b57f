package io.idemd;

import java.util.Set;

/** A command got an error reply or no reply. */
final class StoreFailure extends RuntimeException {
    private static final long serialVersionUID = 1;
    private static final Set<String> TRANSIENT =
            Set.of("", "READONLY", "NOREPLICAS", "MISCONF", "LOADING", "CLUSTERDOWN", "MOVED");
    private static final Set<String> TRANSIENT_AFTER_BEGIN = Set.of("OOM", "IOERR", "MASTERDOWN", "NOAUTH");

    /** The first word of the error reply, or empty. */
    final String code;

    private final boolean wasSent;

    StoreFailure(String message, String code, boolean wasSent) {
        super(message, null, false, false);
        this.code = code;
        this.wasSent = wasSent;
    }

    static StoreFailure unsent(String message) {
        return new StoreFailure(message, "", false);
    }

    static StoreFailure unanswered(String message) {
        return new StoreFailure(message, "", true);
    }

    static StoreFailure refused(String reply) {
        return new StoreFailure(reply, reply.split(" ", 2)[0], true);
    }

    static StoreFailure closed() {
        return new StoreFailure("the RedisStore is closed", "CLOSED", false);
    }

    static StoreFailure unexpectedReply() {
        return unanswered("the reply is unexpected; check that the server is idemd");
    }

    /** An unknown failure counts as a lost reply, which is the safe assumption. */
    static StoreFailure of(Throwable error) {
        Throwable root = error;
        while (root.getCause() != null) {
            root = root.getCause();
        }
        return root instanceof StoreFailure failure ? failure : unanswered(root.toString());
    }

    /** Converts the failure of a login or a lookup to that of the command that waited for it. */
    StoreFailure beforeSending() {
        return new StoreFailure(getMessage(), getMessage().startsWith("ERR max number of clients") ? "" : code, false);
    }

    boolean mayHaveRun() {
        return wasSent && code.isEmpty();
    }

    boolean allowsAnotherBegin() {
        return TRANSIENT.contains(code);
    }

    /** The library sends only valid commands, so such a reply comes from a server that lacks an option. */
    boolean rejectsSyntax() {
        return wasSent
                && (getMessage().startsWith("ERR syntax error")
                        || getMessage().startsWith("ERR wrong number of arguments"));
    }

    /** Whether a repeat of COMPLETE, ABORT or EXTEND cannot succeed. */
    boolean isFinal() {
        return wasSent && !TRANSIENT.contains(code) && !TRANSIENT_AFTER_BEGIN.contains(code);
    }
}

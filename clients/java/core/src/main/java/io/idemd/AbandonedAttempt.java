package io.idemd;

import java.time.Instant;
import java.util.Optional;

/** The argument of a resolver: an attempt that left no result, or that the server may have forgotten. */
public final class AbandonedAttempt {
    private final String key;
    private final Claim claim;
    private final Outcome.Abandoned<?> record;
    private final Instant createdAt;
    private final Label label;

    AbandonedAttempt(String key, Claim claim, Outcome.Abandoned<?> record, Inspection inspection) {
        this.key = key;
        this.claim = claim;
        this.record = record;
        this.createdAt = inspection.createdAt();
        this.label = inspection.label();
    }

    /** {@return the key of the call, without the prefix} */
    public String key() {
        return key;
    }

    /**
     * {@return the id that {@link Operation#derive} gave the attempt} The provider knows the effect by this id.
     *
     * @param name the name of the effect
     * @throws IdemException of the kind {@code INVALID} for a malformed name
     */
    public String derive(String name) {
        return claim.derive(name);
    }

    /** {@return the attempt's {@link Call#name}, or the empty string} */
    public String name() {
        return label.name();
    }

    /** {@return the attempt's {@link Call#note}, or the empty string} Any client with access to the key can write it. */
    public String note() {
        return label.text();
    }

    /** {@return the id of the attempt's trace as 32 hexadecimal digits, or the empty string} */
    public String traceId() {
        return label.traceId();
    }

    /** {@return the owner of the attempt} A library's owner ends with the worker's host and process id. */
    public String owner() {
        return record.owner();
    }

    /** {@return the end of the attempt's hold, on the server's clock} */
    public Instant since() {
        return record.since();
    }

    /**
     * {@return the operation's creation time, on the server's clock} It is the time of the first attempt, or the earlier
     * {@link Call#createdAt}. Start a search by the request's fields there, or it can find an older, equal request. The
     * time is empty if the attempt began without {@code keepUnresolved}.
     */
    public Optional<Instant> createdAt() {
        return Optional.ofNullable(createdAt);
    }

    /** {@return whether the server had no record, but may have lost one} The work may never have begun. */
    public boolean forgotten() {
        return record.forgotten();
    }
}

package io.idemd;

import java.time.Instant;

/** The argument of a resolver: an attempt that left no result, or that the server may have forgotten. */
public final class AbandonedAttempt {
    private final String key;
    private final Claim claim;
    private final Outcome.Abandoned<?> record;

    AbandonedAttempt(String key, Claim claim, Outcome.Abandoned<?> record) {
        this.key = key;
        this.claim = claim;
        this.record = record;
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

    /** {@return the owner token of the attempt} */
    public String owner() {
        return record.owner();
    }

    /** {@return the end of the attempt's hold, on the server's clock} */
    public Instant since() {
        return record.since();
    }

    /** {@return whether the server had no record, but may have lost one} The work may never have begun. */
    public boolean forgotten() {
        return record.forgotten();
    }
}

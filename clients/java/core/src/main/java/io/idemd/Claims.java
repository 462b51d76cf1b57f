package io.idemd;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNullElse;

import java.time.Duration;
import java.util.Collections;
import java.util.List;

/** Checks a call against the executor's options, and creates its claim. */
final class Claims {
    /** The server writes no new record under a longer key. */
    private static final int KEY_BYTES_MAX = 4096;

    private static final Duration DEFAULT_HOLD = Duration.ofSeconds(60);
    private static final Duration DEFAULT_HTTP_HOLD = Duration.ofSeconds(120);
    private static final long DEFAULT_RENEW_FOR_MS = Duration.ofMinutes(15).toMillis();
    /** Providers such as Stripe forget an idempotency key after 24 hours. */
    private static final Duration DEFAULT_REPEAT_FOR = Duration.ofHours(23);
    /** The server's limit, which stands for any longer time. */
    private static final Duration REPEAT_FOR_MAX = Duration.ofMillis((1L << 48) - 1);

    final String prefix;

    /** Null selects a default. */
    private final Duration hold;

    private final Duration retention;
    private final Duration renewFor;
    private final Duration repeatFor;
    private final long maxRetentionMs;
    private final boolean repeatable;
    private final boolean abortOnError;
    private final Boolean keepUnresolved;

    Claims(IdemExecutor.Builder options) {
        prefix = Check.filled("prefix", options.prefix);
        hold = options.hold;
        retention = options.retention;
        renewFor = options.renewFor;
        repeatFor = options.repeatFor;
        maxRetentionMs = Check.millis("maxRetention", options.maxRetention, 1, Check.LONGEST_MS);
        repeatable = options.repeatable;
        abortOnError = options.abortOnError;
        keepUnresolved = options.keepUnresolved;
        var usual = new Call.Options<>();
        usual.hold = hold;
        checkCombination(usual);
        times(usual, false);
    }

    String fullKey(Call<?> call) {
        return prefix + call.key;
    }

    Claim of(Call<?> call, boolean wantsFence, String traceId, Encryption encryption) {
        return of(call, wantsFence, false, traceId, encryption);
    }

    Claim ofRequest(Call<?> call, String traceId, Encryption encryption) {
        return of(call, false, true, traceId, encryption);
    }

    /** Returns the claim with which a sweep completes a worker's record. It is never the argument of a BEGIN. */
    Claim ofRecord(String fullKey, String storedFingerprint, Encryption encryption) {
        return new Claim(
                fullKey,
                storedFingerprint,
                times(new Call.Options<>(), false),
                Claim.Keep.ALWAYS,
                null,
                encryption.currentKey(fullKey),
                new Marks(encryption.ringId, false, false),
                Label.NONE,
                false,
                false);
    }

    private Claim of(Call<?> call, boolean wantsFence, boolean isHttp, String traceId, Encryption encryption) {
        Call.Options<?> own = call.options;
        String key = fullKey(call);
        Check.that(key.getBytes(UTF_8).length <= KEY_BYTES_MAX, "the prefix and the key must have at most 4096 bytes");
        checkCombination(own);
        Label label = Label.of(own.name, own.note, traceId);
        return new Claim(
                key,
                encryption.fingerprint(own.fingerprint),
                times(own, isHttp),
                keep(own, isHttp),
                own.createdAt,
                encryption.currentKey(key),
                new Marks(encryption.ringId, isHttp, isRepeatable(own)),
                label,
                wantsFence,
                false);
    }

    private void checkCombination(Call.Options<?> own) {
        if (isRepeatable(own)) {
            Check.that(!abortOnError, "repeatable excludes abortOnError");
            Check.that(isKept(own), "repeatable needs the option keepUnresolved, which is off");
        }
        Check.that(isKept(own) || own.createdAt == null, "createdAt needs the option keepUnresolved, which is off");
    }

    private boolean isRepeatable(Call.Options<?> own) {
        return repeatable || own.repeatable;
    }

    private boolean isKept(Call.Options<?> own) {
        return keep(own, false) != Claim.Keep.NO;
    }

    /** An HTTP client gives up, so by default its failed request does not stay for ever. */
    private Claim.Keep keep(Call.Options<?> own, boolean isHttp) {
        Boolean given = own.keepUnresolved == null ? keepUnresolved : own.keepUnresolved;
        if (given == null) {
            return isHttp ? Claim.Keep.SLIDING : Claim.Keep.ALWAYS;
        }
        return given ? Claim.Keep.ALWAYS : Claim.Keep.NO;
    }

    /** Only the call's own hold must fit the retention. Any other hold is shortened. */
    private Claim.Times times(Call.Options<?> own, boolean isHttp) {
        Duration defaultHold = isHttp ? DEFAULT_HTTP_HOLD : DEFAULT_HOLD;
        long retentionMs = Check.millis(
                "retention (at most maxRetention)", requireNonNullElse(own.retention, retention), 1, maxRetentionMs);
        long holdMs = own.hold == null
                ? Math.min(requireNonNullElse(hold, defaultHold).toMillis(), retentionMs)
                : Check.millis("hold (at most the retention)", own.hold, 1, retentionMs);
        long renewForMs = isHttp ? 0 : renewForMs(own, retentionMs - holdMs);
        return new Claim.Times(retentionMs, holdMs, renewForMs, repeatForMs(own));
    }

    private long renewForMs(Call.Options<?> own, long maxMs) {
        Duration given = own.renewFor != null ? own.renewFor : renewFor;
        if (given == null) {
            return Math.min(DEFAULT_RENEW_FOR_MS, maxMs);
        }
        return Check.millis("renewFor (at most the retention less the hold)", given, 0, maxMs);
    }

    /** Returns the argument of REPEAT, or 0 for work that is not repeatable. */
    private long repeatForMs(Call.Options<?> own) {
        if (!isRepeatable(own)) {
            Check.that(own.repeatFor == null && repeatFor == null, "repeatFor needs repeatable");
            return 0;
        }
        return repeatFor(own.repeatFor).toMillis();
    }

    /** Returns the age at which repeats end. Null selects the executor's option. */
    Duration repeatFor(Duration own) {
        Duration limit = own == null ? requireNonNullElse(repeatFor, DEFAULT_REPEAT_FOR) : own;
        Check.that(limit.compareTo(Duration.ofMillis(1)) >= 0, "repeatFor is " + limit + ", expected at least 1 ms");
        return Collections.min(List.of(limit, REPEAT_FOR_MAX));
    }
}

package io.idemd;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNullElse;

import java.time.Duration;

/** Checks a call against the executor's options, and creates its claim. */
final class Claims {
    /** The server's limit, less the longest suffix of a step. */
    private static final int KEY_BYTES_MAX = (16 << 20) - 65;

    private static final long DEFAULT_RESUME_FOR_MS = Duration.ofDays(7).toMillis();
    private static final Duration DEFAULT_HOLD = Duration.ofSeconds(60);
    private static final Duration DEFAULT_HTTP_HOLD = Duration.ofSeconds(120);

    private final String prefix;
    /** Null selects a default. */
    private final Duration hold;

    private final Duration retention;
    private final Duration renewFor;
    private final Duration repeatFor;
    private final long maxRetentionMs;
    private final long waitMs;
    private final long resumeForMs;
    private final boolean resumable;
    private final boolean repeatable;
    private final boolean abortOnError;
    private final boolean keepUnresolved;

    Claims(IdemExecutor.Builder options) {
        prefix = Check.filled("prefix", options.prefix);
        hold = options.hold;
        retention = options.retention;
        renewFor = options.renewFor;
        repeatFor = options.repeatFor;
        maxRetentionMs = Check.millis("maxRetention", options.maxRetention, 1, Check.LONGEST_MS);
        waitMs = Check.millis("waitFor", options.waitFor, 0, Check.LONGEST_MS);
        resumable = options.resumable;
        repeatable = options.repeatable;
        abortOnError = options.abortOnError;
        keepUnresolved = options.keepUnresolved;
        long retentionMs = retentionMs(retention);
        resumeForMs = options.resumeFor == null
                ? Math.min(DEFAULT_RESUME_FOR_MS, maxRetentionMs)
                : Check.millis(
                        "resumeFor (from the retention to maxRetention)",
                        options.resumeFor,
                        retentionMs,
                        maxRetentionMs);
        var usual = new Call.Options<>();
        usual.hold = hold;
        checkCombination(usual);
        times(usual, DEFAULT_HOLD);
    }

    String fullKey(Call<?> call) {
        return prefix + call.key;
    }

    Claim of(Call<?> call, boolean isOperation, Encryption encryption) {
        return of(call, isOperation, encryption, isResumable(call.options) ? Marks.Mode.RESUMABLE : Marks.Mode.PLAIN);
    }

    Claim ofRequest(Call<?> call, Encryption encryption) {
        return of(call, false, encryption, Marks.Mode.HTTP);
    }

    private Claim of(Call<?> call, boolean isOperation, Encryption encryption, Marks.Mode mode) {
        Call.Options<?> own = call.options;
        String key = fullKey(call);
        Check.that(key.getBytes(UTF_8).length <= KEY_BYTES_MAX, "the prefix and the key must be shorter than 16 MiB");
        Check.that(!isOperation || !key.contains("#"), "the prefix and the key of an operation must not contain #");
        checkCombination(own);
        Check.that(!isResumable(own) || isOperation, "resumable needs work with steps; call runOperation");
        return new Claim(
                key,
                encryption.fingerprint(own.fingerprint),
                times(own, mode == Marks.Mode.HTTP ? DEFAULT_HTTP_HOLD : DEFAULT_HOLD),
                isKept(own),
                own.createdAt == null ? null : Age.since(own.createdAt),
                encryption.currentKey(key),
                new Marks(encryption.ringId, mode, isRepeatable(own)),
                isOperation,
                false);
    }

    private void checkCombination(Call.Options<?> own) {
        if (isResumable(own)) {
            Check.that(!abortOnError, "resumable excludes abortOnError");
            Check.that(isKept(own), "resumable needs the option keepUnresolved, which is off");
            Check.that(own.resolver == null, "resumable excludes a resolver; give each step its own");
        }
        if (isRepeatable(own)) {
            Check.that(!abortOnError, "repeatable excludes abortOnError");
            Check.that(!isResumable(own), "repeatable excludes resumable; make the steps repeatable instead");
            Check.that(isKept(own), "repeatable needs the option keepUnresolved, which is off");
        }
        Check.that(isKept(own) || own.createdAt == null, "createdAt needs the option keepUnresolved, which is off");
    }

    private boolean isResumable(Call.Options<?> own) {
        return resumable || own.resumable;
    }

    private boolean isRepeatable(Call.Options<?> own) {
        return repeatable || own.repeatable;
    }

    private boolean isKept(Call.Options<?> own) {
        return requireNonNullElse(own.keepUnresolved, keepUnresolved);
    }

    private long retentionMs(Duration given) {
        return Check.millis("retention (at most maxRetention)", given, 1, maxRetentionMs);
    }

    /** Only the call's own hold must fit the retention. Any other hold is shortened. */
    private Claim.Times times(Call.Options<?> own, Duration defaultHold) {
        long retentionMs = retentionMs(requireNonNullElse(own.retention, retention));
        long holdMs = own.hold == null
                ? Math.min(requireNonNullElse(hold, defaultHold).toMillis(), retentionMs)
                : Check.millis("hold (at most the retention)", own.hold, 1, retentionMs);
        long renewForMs = Check.millis(
                "renewFor (at most the retention less the hold)",
                requireNonNullElse(own.renewFor, renewFor),
                0,
                retentionMs - holdMs);
        long repeatForMs = Repeats.limitMs(isRepeatable(own), own.repeatFor == null ? repeatFor : own.repeatFor);
        return new Claim.Times(
                retentionMs, holdMs, renewForMs, waitMs, Math.max(resumeForMs, retentionMs), repeatForMs);
    }
}

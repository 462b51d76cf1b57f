package io.idemd;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.Objects;

/** Checks a call against the executor's options, and creates its claim. */
final class Claims {
    /** The server's limit, less the longest suffix of a step. */
    private static final int KEY_BYTES_MAX = (16 << 20) - 65;

    private static final long DEFAULT_RESUME_FOR_MS = Duration.ofDays(7).toMillis();

    private final String prefix;
    private final Duration hold;
    private final Duration retention;
    private final Duration renewFor;
    private final long maxRetentionMs;
    private final long waitMs;
    private final long resumeForMs;
    private final boolean resumable;
    private final boolean keepUnresolved;

    Claims(IdemExecutor.Builder options) {
        prefix = Check.filled("prefix", options.prefix);
        hold = Objects.requireNonNullElse(options.hold, Duration.ofSeconds(60));
        retention = options.retention;
        renewFor = options.renewFor;
        maxRetentionMs = Check.millis("maxRetention", options.maxRetention, 1, Check.LONGEST_MS);
        waitMs = Check.millis("waitFor", options.waitFor, 0, Check.LONGEST_MS);
        resumable = options.resumable;
        keepUnresolved = options.keepUnresolved;
        long retentionMs = retentionMs(retention);
        resumeForMs = options.resumeFor == null
                ? Math.min(DEFAULT_RESUME_FOR_MS, maxRetentionMs)
                : Check.millis(
                        "resumeFor (from the retention to maxRetention)",
                        options.resumeFor,
                        retentionMs,
                        maxRetentionMs);
        times(options.hold, null, null);
    }

    String fullKey(Call<?> call) {
        return prefix + call.key;
    }

    Claim of(Call<?> call, boolean isOperation, Encryption encryption) {
        return of(call, isOperation, encryption, resumable ? "resumable-" : "");
    }

    Claim ofRequest(Call<?> call, Encryption encryption) {
        return of(call, false, encryption, Claim.HTTP_MARK);
    }

    private Claim of(Call<?> call, boolean isOperation, Encryption encryption, String mark) {
        String key = fullKey(call);
        Check.that(key.getBytes(UTF_8).length <= KEY_BYTES_MAX, "the prefix and the key must be shorter than 16 MiB");
        Check.that(!isOperation || !key.contains("#"), "the prefix and the key of an operation must not contain #");
        Check.that(!resumable || isOperation, "resumable needs work with steps; call runOperation");
        Check.that(!resumable || call.resolver == null, "resumable excludes a resolver; give each step its own");
        boolean isKept = Objects.requireNonNullElse(call.keepUnresolved, keepUnresolved);
        Check.that(isKept || call.createdAt == null, "createdAt needs the option keepUnresolved, which is off");
        Age age = call.createdAt == null ? null : Age.since(call.createdAt);
        Claim.Times times = times(call.hold, call.retention, call.renewFor);
        return new Claim(
                key,
                encryption.fingerprint(call.fingerprint),
                times,
                isKept,
                age,
                encryption.currentKey(key),
                encryption.ownerMark + mark,
                isOperation,
                0);
    }

    private long retentionMs(Duration given) {
        return Check.millis("retention (at most maxRetention)", given, 1, maxRetentionMs);
    }

    /** Null selects the executor's option. Only an explicit hold must fit the retention; another one is shortened. */
    private Claim.Times times(Duration ownHold, Duration ownRetention, Duration ownRenewFor) {
        long retentionMs = retentionMs(ownRetention == null ? retention : ownRetention);
        long holdMs = ownHold == null
                ? Math.min(hold.toMillis(), retentionMs)
                : Check.millis("hold (at most the retention)", ownHold, 1, retentionMs);
        long renewForMs = Check.millis(
                "renewFor (at most the retention less the hold)",
                ownRenewFor == null ? renewFor : ownRenewFor,
                0,
                retentionMs - holdMs);
        return new Claim.Times(retentionMs, holdMs, renewForMs, waitMs, Math.max(resumeForMs, retentionMs));
    }
}

package io.idemd;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.idemd.IdemException.Kind;
import java.time.Instant;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;
import java.util.stream.Stream;

/**
 * Sends BEGIN for a claim, and aborts each token that may have a record but no work.
 *
 * <p>An interrupt ends the pauses, but not the wait for a reply. The acquirer thus sees every grant.
 */
final class Acquirer {
    static final String LATE_GRANT = "the reply to BEGIN arrived too late in the hold";

    enum State {
        ACQUIRED,
        COMPLETED,
        /** Completed by this call's own resolver. */
        RESOLVED,
        PENDING,
        ABANDONED,
        CONFLICT
    }

    /** The data is the result of a completed record, or the owner of an abandoned one. */
    record Reply(State state, Attempt attempt, byte[] data, Instant since) {
        Reply(State state, Attempt attempt) {
            this(state, attempt, null, null);
        }
    }

    private final Store store;
    private final Retries retries;
    private final Confirmer confirmer;
    private final long waitMs;

    Acquirer(Store store, Retries retries, Confirmer confirmer, long waitMs) {
        this.store = store;
        this.retries = retries;
        this.confirmer = confirmer;
        this.waitMs = waitMs;
    }

    Reply begin(Claim claim) {
        return awaitAnswer(() -> ask(claim));
    }

    /** Each REPEAT follows its own "abandoned", because other code can abandon the record while this call waits. */
    Reply beginOrTakeOver(Claim claim) {
        return awaitAnswer(() -> {
            Reply plain = ask(claim);
            if (plain.state != State.ABANDONED || !claim.mayTakeOverFrom(Store.text(plain.data))) {
                return plain;
            }
            Reply reply = ask(claim.takeover());
            // The operation is too old. With the plain claim, a resolver can abort the record.
            return reply.state == State.ABANDONED
                    ? new Reply(State.ABANDONED, plain.attempt, reply.data, reply.since)
                    : reply;
        });
    }

    private Reply awaitAnswer(Supplier<Reply> question) {
        long waitEnd = Time.nowMs() + waitMs;
        for (int pauses = 0; ; pauses++) {
            Reply reply = question.get();
            long leftMs = waitEnd - Time.nowMs();
            if (reply.state != State.PENDING || leftMs <= 0) {
                return reply;
            }
            Time.sleep(Math.min(Time.pauseMs(pauses), leftMs));
        }
    }

    private Reply ask(Claim claim) {
        if (confirmer.isFull()) {
            throw new IdemException(Kind.STORE, "too many operations wait for the server");
        }
        long retryEnd = Time.nowMs() + retries.forMs;
        List<Confirmer.Job> earlier = confirmer.jobsOf(claim.key());
        Reply reply = beginWithNewToken(claim, retryEnd);
        if (reply.state == State.ACQUIRED || reply.state == State.COMPLETED) {
            return reply;
        }
        // The record may belong to an unconfirmed attempt of this executor, which no resolver may overrule.
        List<Confirmer.Job> own = Stream.concat(earlier.stream(), confirmer.jobsOf(claim.key()).stream())
                .filter(job -> !job.belongsTo(reply.attempt))
                .distinct()
                .toList();
        try {
            own.stream().map(Confirmer.Job::send).toList().forEach(CompletableFuture::join);
        } catch (CompletionException e) {
            return reply.state == State.CONFLICT ? reply : new Reply(State.PENDING, reply.attempt);
        }
        return own.isEmpty() ? reply : beginWithNewToken(claim, retryEnd);
    }

    private Reply beginWithNewToken(Claim claim, long retryEnd) {
        while (true) {
            Attempt attempt = new Attempt(claim, claim.marks().newOwner().getBytes(UTF_8));
            Reply reply;
            try {
                reply = beginUntilAnswered(attempt, retryEnd);
            } catch (IdemException e) {
                abortIfUnanswered(attempt);
                throw e;
            }
            if (reply.state == State.ACQUIRED && attempt.mayStart()) {
                return reply;
            }
            boolean isOwn = reply.state == State.ABANDONED && Arrays.equals(reply.data, attempt.owner);
            if (reply.state != State.ACQUIRED && !isOwn) {
                abortIfUnanswered(attempt);
                return reply;
            }
            // The grant is too late. Another worker could resolve the operation while the work runs.
            confirmer.abort(attempt).join();
            // Only an outage gets a new token. A server that is just that slow would be late again.
            if (attempt.begins == 1 || Time.nowMs() >= retryEnd) {
                throw new IdemException(Kind.STORE, LATE_GRANT);
            }
        }
    }

    private void abortIfUnanswered(Attempt attempt) {
        if (attempt.isUnanswered) {
            confirmer.abort(attempt);
        }
    }

    private Reply beginUntilAnswered(Attempt attempt, long retryEnd) {
        List<byte[]> command = beginCommand(attempt);
        // The hold starts and the age is read at the write, so connecting and class loading falsify neither.
        BooleanSupplier readClocks = () -> {
            if (!attempt.isUnanswered) {
                attempt.holdStartMs = Time.nowMs();
            }
            if (attempt.claim.createdAt() != null) {
                command.set(
                        command.size() - 1, Long.toString(attempt.claim.ageMs()).getBytes(UTF_8));
            }
            return true;
        };
        return retries.send("BEGIN", store.slotOf(command.get(0)), retryEnd, () -> {
            try {
                return parse(attempt, store.send(command, readClocks).join());
            } catch (CompletionException | StoreFailure e) {
                attempt.isUnanswered |= StoreFailure.of(e).mayHaveRun();
                throw e;
            } finally {
                attempt.begins++;
                attempt.retentionStartMs = Time.nowMs();
            }
        });
    }

    /** The value of AGE is a placeholder, and the last word. */
    private List<byte[]> beginCommand(Attempt attempt) {
        Claim claim = attempt.claim;
        List<byte[]> command = attempt.command(
                "BEGIN", claim.times().retentionMs(), "HOLD", claim.times().holdMs());
        if (claim.isKept()) {
            command.addAll(Store.words("KEEP"));
        }
        if (claim.keep() == Claim.Keep.SLIDING) {
            command.addAll(Store.words("SLIDING"));
        }
        if (retries.forMs > 0) {
            command.addAll(Store.words("RETRYABLE"));
        }
        if (claim.wantsFence()) {
            command.addAll(Store.words("FENCE"));
        }
        if (claim.isTakeover()) {
            command.addAll(Store.words("REPEAT", claim.times().repeatForMs()));
        }
        // An older server refuses even an empty name, and so refuses all calls alike.
        command.addAll(Store.words("NAME", claim.label().name()));
        String note = claim.label().note();
        if (!note.isEmpty()) {
            command.addAll(Store.words("NOTE", note));
        }
        if (claim.createdAt() != null) {
            command.addAll(Store.words("AGE", ""));
        }
        return command;
    }

    /** A later server may append elements to each reply. */
    private static Reply parse(Attempt attempt, List<Object> items) {
        try {
            return switch (Store.text(items.get(0))) {
                case "acquired" -> {
                    attempt.fence = attempt.claim.wantsFence() ? Long.parseLong(Store.text(items.get(1))) : 0;
                    yield new Reply(State.ACQUIRED, attempt);
                }
                case "abandoned" -> {
                    Instant since = Instant.ofEpochMilli(Long.parseLong(Store.text(items.get(2))));
                    yield new Reply(State.ABANDONED, attempt, (byte[]) items.get(1), since);
                }
                case "completed" -> new Reply(State.COMPLETED, attempt, (byte[]) items.get(1), null);
                case "pending" -> new Reply(State.PENDING, attempt);
                case "conflict" -> new Reply(State.CONFLICT, attempt);
                default -> throw StoreFailure.unexpectedReply();
            };
        } catch (RuntimeException e) {
            throw StoreFailure.unexpectedReply();
        }
    }
}

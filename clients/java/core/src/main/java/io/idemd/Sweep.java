package io.idemd;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.idemd.IdemException.Kind;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Arrays;
import java.util.Spliterator;
import java.util.function.Consumer;

/**
 * Resolves the abandoned operations of one name, as its reports are requested.
 *
 * <p>A sweep sends neither BEGIN nor ABORT. If it freed a key and its process died before the job was enqueued, no
 * record would tell of that job.
 */
final class Sweep<T> implements Spliterator<SweepReport<T>> {
    private static final System.Logger LOG = System.getLogger("io.idemd");

    private final IdemExecutor executor;
    private final Runner runner;
    private final Scan scan;
    private final String name;
    private final Codec<T> codec;
    private final Resolver<T> resolver;
    private final Duration repeatFor;

    Sweep(IdemExecutor executor, String name, Codec<T> codec, Duration repeatFor, Resolver<T> resolver) {
        this.executor = executor;
        this.runner = executor.runner;
        this.name = Label.of(Check.text("name", name), "", "").name();
        this.codec = Check.given("codec", codec);
        this.resolver = Check.given("resolver", resolver);
        this.repeatFor = executor.claims.repeatFor(repeatFor);
        scan = new Scan(runner.store, runner.retries, executor.claims.prefix, name);
    }

    /** Only this method counts as a call of the executor, so a sweep that is left unfinished delays no shutdown. */
    @Override
    public boolean tryAdvance(Consumer<? super SweepReport<T>> action) {
        SweepReport<T> report = executor.enter(this::next, error -> error);
        if (report != null) {
            action.accept(report);
        }
        return report != null;
    }

    private SweepReport<T> next() {
        for (Inspection found; (found = scan.next()) != null; ) {
            SweepReport<T> report = handle(found);
            if (report != null) {
                return report;
            }
        }
        return null;
    }

    /** Returns null if the operation is no longer abandoned. It throws only the errors that end the sweep. */
    private SweepReport<T> handle(Inspection found) {
        String fullKey = Store.text(found.key());
        // The record may belong to an unconfirmed attempt of this executor, which no resolver may overrule.
        if (!runner.confirmer.jobsOf(fullKey).isEmpty()) {
            return null;
        }
        String key = fullKey.substring(executor.claims.prefix.length());
        String note = found.label().text();
        Marks marks = Marks.of(Store.text(found.owner()));
        try {
            checkForm(found, marks);
            if (mayRunWithoutAsking(found, marks)) {
                return new SweepReport.RunAgain<>(key, note);
            }
            return resolve(found, fullKey, key);
        } catch (IdemException e) {
            // The key of a request can end with its client's key, which the log must not have.
            IdemException error = marks.isHttp() ? e : e.withKey(key, fullKey);
            if (error.kind() == Kind.STORE || error.kind() == Kind.UNCONFIRMED) {
                throw error;
            }
            LOG.log(Level.WARNING, "A sweep has left an operation abandoned: " + error.getMessage(), error.getCause());
            return new SweepReport.Failed<>(key, note, error);
        }
    }

    /** Fails if this executor would store the result in a form that the operation's own calls do not expect. */
    private void checkForm(Inspection found, Marks marks) {
        Check.that(
                !marks.isHttp(),
                "the record is an HTTP request's, whose result is a response; use the route's resolver or idemctl resolve");
        Encryption own = runner.encryption;
        Check.that(
                marks.ringId() == null
                        ? own.ringId == null || own.allowPlaintext
                        : marks.ringId().equals(own.ringId),
                "the record's key ring is not this executor's; sweep with the settings of its calls");
        Check.that(
                isText(found.key()) && isText(found.fingerprint()),
                "the record's key or fingerprint is not UTF-8; use idemctl resolve");
    }

    private static boolean isText(byte[] bytes) {
        return Arrays.equals(bytes, Store.text(bytes).getBytes(UTF_8));
    }

    /** A forgotten operation may never have begun, and repeatable work may have further effects to finish. */
    private boolean mayRunWithoutAsking(Inspection found, Marks marks) {
        if (Marks.saysForgotten(Store.text(found.owner()))) {
            return true;
        }
        return marks.isRepeatable()
                && found.createdAt() != null
                && Duration.between(found.createdAt(), found.seenAt()).compareTo(repeatFor) < 0;
    }

    private SweepReport<T> resolve(Inspection found, String fullKey, String key) {
        Inspection record = runner.inspect(fullKey);
        if (!record.isPendingUnder(found.owner())) {
            return null;
        }
        Claim claim = executor.claims.ofRecord(fullKey, Store.text(record.fingerprint()), runner.encryption);
        var state = new Outcome.Abandoned<T>(Store.text(found.owner()), found.holdEnd());
        Resolution<T> resolution = Runner.ask(resolver, new AbandonedAttempt(key, claim, state, record));
        String note = record.label().text();
        return switch (resolution.action) {
            case RUN_AGAIN -> new SweepReport.RunAgain<>(key, note);
            case UNKNOWN -> new SweepReport.Unknown<>(key, note);
            case COMPLETED ->
                complete(new Attempt(claim, found.owner()), resolution.value)
                        ? new SweepReport.Completed<>(key, note, resolution.value)
                        : null;
        };
    }

    private boolean complete(Attempt abandoned, T value) {
        try {
            if (runner.completeResolved(abandoned, codec, value) == null) {
                return false;
            }
        } catch (StoreFailure e) {
            throw IdemException.plain(
                    Kind.UNCONFIRMED,
                    "the server has not confirmed the resolver's result; sweep again later (" + e.getMessage() + ")");
        }
        runner.spans.count(name, Spans.RESOLVED);
        return true;
    }

    /** A sweep handles one operation after the other, also in a parallel stream. */
    @Override
    public Spliterator<SweepReport<T>> trySplit() {
        return null;
    }

    @Override
    public long estimateSize() {
        return Long.MAX_VALUE;
    }

    @Override
    public int characteristics() {
        return ORDERED | NONNULL;
    }
}

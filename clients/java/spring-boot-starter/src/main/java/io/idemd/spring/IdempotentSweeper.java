package io.idemd.spring;

import io.idemd.IdemException;
import io.idemd.Resolution;
import io.idemd.Resolver;
import io.idemd.SweepReport;
import java.util.stream.Stream;

/** The bean that resolves the abandoned operations of an {@link Idempotent} method, which no caller may ever retry. */
public final class IdempotentSweeper {
    private static final Object[] NO_ARGUMENTS = {};

    private final IdempotentPostProcessor methods;

    IdempotentSweeper(IdempotentPostProcessor methods) {
        this.methods = methods;
    }

    /**
     * Acts like {@link io.idemd.IdemExecutor#sweep}, and stores each result in the form that the method replays. The
     * keys of the resolver and of the reports are the values of {@link Idempotent#key}.
     *
     * @param <T> the return type of the method, or {@link Void}
     * @param name the {@link Idempotent#name} of a method outside a controller
     * @param resolver decides about each operation. It gets no arguments, because the server does not store them.
     * @return the lazy stream of reports
     * @throws IdemException of the kind {@code INVALID} if the application has no such method
     */
    @SuppressWarnings("unchecked")
    public <T> Stream<SweepReport<T>> sweep(String name, IdempotentResolver<T> resolver) {
        CoveredMethod method = methods.find(name);
        if (method == null) {
            throw IdemException.invalid("No @Idempotent method has the name \"" + name + "\".");
        }
        if (method.route() != null) {
            throw IdemException.invalid("\"" + name + "\" is a controller's method, whose result is a response."
                    + " Resolve its requests with the annotation's resolver, or with idemctl resolve.");
        }
        if (resolver == null) {
            throw IdemException.invalid("resolver must not be null");
        }
        // A direct call of the executor bean can have the same name, but another form of result.
        String keyStart = method.keyStart();
        Resolver<Object> ofMethod = attempt -> {
            if (!attempt.key().startsWith(keyStart)) {
                return Resolution.unknown();
            }
            String key = attempt.key().substring(keyStart.length());
            return (Resolution<Object>) resolver.resolve(new AbandonedCall(attempt, key, null, NO_ARGUMENTS));
        };
        return method.sweep(ofMethod)
                .filter(report -> report.key().startsWith(keyStart))
                .map(report -> withKey((SweepReport<T>) report, report.key().substring(keyStart.length())));
    }

    private static <T> SweepReport<T> withKey(SweepReport<T> report, String key) {
        return switch (report) {
            case SweepReport.Completed<T> completed ->
                new SweepReport.Completed<>(key, report.note(), completed.value());
            case SweepReport.RunAgain<T> _ -> new SweepReport.RunAgain<>(key, report.note());
            case SweepReport.Unknown<T> _ -> new SweepReport.Unknown<>(key, report.note());
            case SweepReport.Failed<T> failed -> new SweepReport.Failed<>(key, report.note(), failed.error());
        };
    }
}

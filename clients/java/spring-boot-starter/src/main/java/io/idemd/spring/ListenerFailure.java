package io.idemd.spring;

import io.idemd.IdemException;
import java.util.ArrayList;
import java.util.List;

/** The meaning of a listener's exception for its message. The support for Kafka and for RabbitMQ shares this rule. */
public enum ListenerFailure {
    /** The call waits for another attempt, the server or the key ring. That must not use up the application's retries. */
    WAITING,
    /** The work has failed, or the operation is abandoned. That uses up one of the application's retries. */
    ATTEMPT,
    /** A retry cannot succeed, or would hide {@code SUPERSEDED}. */
    PERMANENT,
    /** The exception does not come from a call of idemd. */
    UNRELATED;

    /**
     * Classifies an exception by the outermost call that has failed.
     *
     * <p>The error of an inner call that has left the work is the work's own, even {@code PENDING}. The outer key is
     * then pending, and each further turn costs a hold and runs the work again, so the number of turns needs a limit.
     *
     * @param error the exception, which can be a wrapper of the container or of the application
     * @return its meaning
     */
    public static ListenerFailure of(Throwable error) {
        if (!IdemException.isRetryable(error)) {
            return PERMANENT;
        }
        for (Throwable cause : causes(error)) {
            if (IdempotentMethods.isFailureOfWork(cause)) {
                return ATTEMPT;
            }
            if (cause instanceof IdemException own) {
                return switch (own.kind()) {
                    case PENDING, STORE, UNCONFIRMED, KEY_UNAVAILABLE -> WAITING;
                    case ABANDONED, NO_EFFECT, HOLD_LOST -> ATTEMPT;
                    case INVALID, CONFLICT, SUPERSEDED, UNSTORABLE, UNDECODABLE, KEY_DESTROYED -> PERMANENT;
                };
            }
        }
        return UNRELATED;
    }

    /**
     * {@return the reason for a log, without the key} It names only the types of other exceptions, because some, such as
     * those of a JSON converter, quote the payload.
     *
     * @param error the listener's exception
     */
    public static String reason(Throwable error) {
        var types = new ArrayList<String>();
        for (Throwable cause : causes(error)) {
            if (cause instanceof IdemException own) {
                return own.kind() + ": " + own.messageWithoutKey();
            }
            types.add(cause.getClass().getSimpleName());
        }
        return types.toString();
    }

    /**
     * {@return the exception and its causes, the outermost first}
     *
     * @param error an exception, whose causes can form a circle
     */
    public static List<Throwable> causes(Throwable error) {
        var causes = new ArrayList<Throwable>();
        for (Throwable next = error; next != null && !causes.contains(next); next = next.getCause()) {
            causes.add(next);
        }
        return causes;
    }
}

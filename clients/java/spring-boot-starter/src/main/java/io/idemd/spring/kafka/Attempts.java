package io.idemd.spring.kafka;

import io.idemd.IdemException;
import io.idemd.spring.ListenerFailure;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.TopicPartition;
import org.springframework.kafka.listener.BatchListenerFailedException;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.ErrorHandlingUtils;
import org.springframework.kafka.listener.ListenerExecutionFailedException;

/**
 * Prepares each error for the application's handler, so that it counts a message's attempts as it would without idemd.
 *
 * <p>Spring's handler knows an error only by its class. The class decides whether the handler retries, and each change
 * of the class restarts the count. But IdemException has both permanent and retryable kinds, and ABANDONED can alternate
 * with the work's own exception for ever.
 */
final class Attempts {
    /** Makes the handler retry an error that is an IdemException, or has one as a cause. */
    static final class FailedAttemptException extends RuntimeException {
        private static final long serialVersionUID = 1;

        FailedAttemptException(Exception cause) {
            super(ListenerFailure.reason(cause), cause);
        }
    }

    /** The last error that the handler has counted in a partition. */
    private record Counted(long offset, ListenerFailure failure, Exception cause) {}

    private final CommonErrorHandler handler;
    /** Spring's handler also counts for each consumer's thread, because many containers can share it. */
    private final ThreadLocal<Map<TopicPartition, Counted>> counted = ThreadLocal.withInitial(HashMap::new);

    Attempts(CommonErrorHandler handler) {
        this.handler = handler;
        if (handler instanceof DefaultErrorHandler retrying) {
            retrying.addNotRetryableExceptions(IdemException.class);
            retrying.addRetryableExceptions(FailedAttemptException.class);
        }
    }

    /** Returns the exception that the handler gets for a failed message. */
    Exception ofRecord(Exception error, ConsumerRecord<?, ?> record) {
        var partition = new TopicPartition(record.topic(), record.partition());
        ListenerFailure failure = ListenerFailure.of(error);
        Counted earlier = counted.get().get(partition);
        boolean isRetry = earlier != null && earlier.offset() == record.offset();
        if (failure == ListenerFailure.PERMANENT && isRetry && earlier.failure() != failure) {
            // Otherwise the handler could continue the back-off of the earlier error.
            handler.clearThreadState();
        }

        Exception prepared = error;
        if (looksPermanent(error)) {
            boolean continues = isRetry && earlier.failure() == ListenerFailure.ATTEMPT;
            prepared = continues ? asEarlier(error, earlier.cause()) : asRetryable(error);
        }
        counted.get().put(partition, new Counted(record.offset(), failure, ErrorHandlingUtils.findRootCause(prepared)));
        return prepared;
    }

    /** Returns the exception that the handler gets for a failed batch. */
    Exception ofBatch(Exception error) {
        if (ListenerFailure.of(error) == ListenerFailure.PERMANENT) {
            handler.clearThreadState();
        }
        // Spring needs the original to find the one message that such an exception blames.
        boolean blamesOne =
                ListenerFailure.causes(error).stream().anyMatch(BatchListenerFailedException.class::isInstance);
        return looksPermanent(error) && !blamesOne ? asRetryable(error) : error;
    }

    /** Returns the exception that the handler gets from its own rerun of a batch. Only a new class ends the reruns. */
    static RuntimeException ofRerun(RuntimeException error) {
        for (Throwable cause : ListenerFailure.causes(error)) {
            if (cause instanceof IdemException own && !own.retryable()) {
                return withCause(error, own);
            }
        }
        return looksPermanent(error) ? asRetryable(error) : error;
    }

    void forget(Collection<TopicPartition> partitions) {
        counted.get().keySet().removeAll(partitions);
    }

    void forget(ConsumerRecord<?, ?> record) {
        forget(List.of(new TopicPartition(record.topic(), record.partition())));
    }

    void forgetAll() {
        counted.remove();
    }

    private static boolean looksPermanent(Exception error) {
        return ListenerFailure.of(error) == ListenerFailure.ATTEMPT
                && ListenerFailure.causes(error).stream().anyMatch(IdemException.class::isInstance);
    }

    private static RuntimeException asRetryable(Exception error) {
        return withCause(error, new FailedAttemptException(ErrorHandlingUtils.findRootCause(error)));
    }

    /** The dead letter then names the work's failure, and its stack trace shows the present error too. */
    private static RuntimeException asEarlier(Exception error, Exception earlierCause) {
        RuntimeException repeated = withCause(error, earlierCause);
        repeated.addSuppressed(ErrorHandlingUtils.findRootCause(error));
        return repeated;
    }

    private static RuntimeException withCause(Exception error, Exception cause) {
        String group = error instanceof ListenerExecutionFailedException failed ? failed.getGroupId() : null;
        return new ListenerExecutionFailedException(error.getMessage(), group, cause);
    }
}

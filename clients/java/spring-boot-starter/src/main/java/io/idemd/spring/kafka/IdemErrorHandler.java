package io.idemd.spring.kafka;

import static io.idemd.spring.ListenerFailure.causes;
import static io.idemd.spring.ListenerFailure.reason;

import io.idemd.IdemException;
import io.idemd.spring.IdempotentMethods;
import io.idemd.spring.ListenerFailure;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.BiFunction;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.common.TopicPartition;
import org.springframework.core.log.LogAccessor;
import org.springframework.kafka.KafkaException;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.listener.SeekUtils;
import org.springframework.kafka.support.TopicPartitionOffset;

/**
 * Keeps a Kafka message while its idempotent call waits, and leaves every failure to the application's handler.
 *
 * <p>After {@code PENDING}, {@code STORE}, {@code UNCONFIRMED} and {@code KEY_UNAVAILABLE}, this handler pauses the
 * partition for 1 to 10 seconds. The container then redelivers the message, without a limit. All other errors go to the
 * delegate, whose count of attempts survives those pauses.
 *
 * <p>The error {@code SUPERSEDED} is the only report of a possible second effect, and a redelivery would succeed and so
 * hide it. This handler therefore never redelivers such a message, and the delegate must not retry it either.
 *
 * <p>The starter installs this handler in each container that has a {@link DefaultErrorHandler} or no handler. Wrap any
 * other kind of handler yourself.
 */
public final class IdemErrorHandler implements CommonErrorHandler {
    private static final LogAccessor LOG = new LogAccessor(IdemErrorHandler.class);
    private static final Duration PAUSE = Duration.ofSeconds(1);
    private static final int MAX_PAUSE_FACTOR = 10;

    /** Without the application's handler, Spring's default supplies the settings, but gets no message. */
    private final CommonErrorHandler delegate;

    private final Attempts attempts;
    private final boolean keepsAll;
    private final Duration pause;

    /** Creates a handler that never skips a message. Each error, even a conflict, then blocks its partition. */
    public IdemErrorHandler() {
        this(null, PAUSE);
    }

    /**
     * Creates a handler that leaves the work's errors, abandoned operations and permanent errors to the application.
     *
     * @param delegate the application's handler, which decides whether such a message is retried, published or dropped.
     *     It gets an {@link IdemException} directly only if that is permanent, so this constructor tells a {@link
     *     DefaultErrorHandler} not to retry that class. Configure any other handler in that way yourself.
     */
    public IdemErrorHandler(CommonErrorHandler delegate) {
        this(Objects.requireNonNull(delegate, "delegate"), PAUSE);
    }

    IdemErrorHandler(CommonErrorHandler delegate, Duration pause) {
        this.delegate = Objects.requireNonNullElseGet(delegate, DefaultErrorHandler::new);
        this.keepsAll = delegate == null;
        this.pause = pause;
        this.attempts = new Attempts(this.delegate);
    }

    @Override
    public boolean handleOne(
            Exception error, ConsumerRecord<?, ?> record, Consumer<?, ?> consumer, MessageListenerContainer container) {
        if (keeps(error)) {
            return keep(error, record, consumer, container);
        }
        logDelegated(error, record);
        boolean isRecovered = delegate.handleOne(attempts.ofRecord(error, record), record, consumer, container);
        if (isRecovered) {
            attempts.forget(record);
        }
        return isRecovered;
    }

    @Override
    public void handleRemaining(
            Exception error,
            List<ConsumerRecord<?, ?>> records,
            Consumer<?, ?> consumer,
            MessageListenerContainer container) {
        if (keeps(error)) {
            // This call rewinds the partitions and throws, so that the container does not commit the message.
            SeekUtils.seekOrRecover(
                    error,
                    records,
                    consumer,
                    container,
                    false,
                    (record, cause) -> keep(error, record, consumer, container),
                    LOG,
                    KafkaException.Level.DEBUG);
            return;
        }
        if (records.isEmpty()) {
            delegate.handleRemaining(error, records, consumer, container);
            return;
        }
        ConsumerRecord<?, ?> failed = records.getFirst();
        logDelegated(error, failed);
        // The delegate throws unless it has recovered the message.
        delegate.handleRemaining(attempts.ofRecord(error, failed), records, consumer, container);
        attempts.forget(failed);
    }

    @Override
    public void handleBatch(
            Exception error,
            ConsumerRecords<?, ?> batch,
            Consumer<?, ?> consumer,
            MessageListenerContainer container,
            Runnable listener) {
        keepOrDelegate(error, batch, consumer, container, listener, (prepared, rerun) -> {
            delegate.handleBatch(prepared, batch, consumer, container, rerun);
            return null;
        });
    }

    @Override
    public <K, V> ConsumerRecords<K, V> handleBatchAndReturnRemaining(
            Exception error,
            ConsumerRecords<?, ?> batch,
            Consumer<?, ?> consumer,
            MessageListenerContainer container,
            Runnable listener) {
        return keepOrDelegate(
                error,
                batch,
                consumer,
                container,
                listener,
                (prepared, rerun) ->
                        delegate.handleBatchAndReturnRemaining(prepared, batch, consumer, container, rerun));
    }

    /** The delegate reruns a batch listener itself, so an idempotent call can first fail in such a rerun. */
    private <T> T keepOrDelegate(
            Exception error,
            ConsumerRecords<?, ?> batch,
            Consumer<?, ?> consumer,
            MessageListenerContainer container,
            Runnable listener,
            BiFunction<Exception, Runnable, T> delegation) {
        Exception last = error;
        if (!keeps(error)) {
            var rerun = new BatchRerun(listener, consumer, container, pause);
            T remaining = delegation.apply(attempts.ofBatch(error), rerun);
            last = rerun.unfinished();
            if (last == null) {
                return remaining;
            }
        }
        for (TopicPartition partition : batch.partitions()) {
            if (consumer.assignment().contains(partition)) {
                consumer.seek(partition, batch.records(partition).get(0).offset());
                pause(last, partition, consumer, container);
            }
        }
        // The container logs this exception, and does not commit the batch.
        throw new KafkaException("A batch of " + batch.partitions() + " failed with " + reason(last)
                + ". The container will redeliver the whole batch.");
    }

    private boolean keeps(Exception error) {
        return keepsAll || ListenerFailure.of(error) == ListenerFailure.WAITING;
    }

    /** Returns the exception that has left the idempotent call, or null if the error is permanent or unrelated. */
    private static Throwable unfinished(Exception error) {
        if (!IdemException.isRetryable(error)) {
            return null;
        }
        return causes(error).stream()
                .filter(cause -> IdempotentMethods.isFailureOfWork(cause) || cause instanceof IdemException)
                .findFirst()
                .orElse(null);
    }

    private static boolean isSuperseded(Exception error) {
        return causes(error).stream()
                .anyMatch(cause -> cause instanceof IdemException e && e.kind() == IdemException.Kind.SUPERSEDED);
    }

    /** Returns false, which tells Spring that the message is not recovered. */
    private boolean keep(
            Exception error, ConsumerRecord<?, ?> record, Consumer<?, ?> consumer, MessageListenerContainer container) {
        Throwable failure = unfinished(error);
        if (failure == null) {
            LOG.error(event(error, record) + "It blocks its partition, because the IdemErrorHandler has no delegate.");
        } else {
            LOG.warn(withoutKey(failure), event(error, record) + "The container will redeliver it.");
        }
        pause(error, new TopicPartition(record.topic(), record.partition()), consumer, container);
        return false;
    }

    /** Returns the exception whose stack the log gets, or null. The message of an IdemException has the key. */
    private static Throwable withoutKey(Throwable failure) {
        Throwable printable = failure;
        for (Throwable cause : causes(failure)) {
            if (cause instanceof IdemException e && e.key().isPresent()) {
                printable = cause.getCause();
            }
        }
        return printable;
    }

    /** The consumer still polls, so it stays in its group. After SUPERSEDED, only a person resumes the partition. */
    private void pause(
            Exception error, TopicPartition partition, Consumer<?, ?> consumer, MessageListenerContainer parent) {
        MessageListenerContainer container = parent.getContainerFor(partition.topic(), partition.partition());
        if (isSuperseded(error)) {
            container.pausePartition(partition);
        } else if (!container.isPartitionPauseRequested(partition)) {
            // Each failure discards a fetch, so frequent failures of many partitions would starve the rest.
            long delayMs = pause.toMillis() * Math.min(1 + consumer.paused().size(), MAX_PAUSE_FACTOR);
            container.pausePartition(partition);
            CompletableFuture.delayedExecutor(delayMs, TimeUnit.MILLISECONDS, Runnable::run)
                    .execute(() -> container.resumePartition(partition));
        }
    }

    /** A delegate can drop or publish a message without a line in the log. */
    private static void logDelegated(Exception error, ConsumerRecord<?, ?> record) {
        if (ListenerFailure.of(error) != ListenerFailure.UNRELATED) {
            LOG.warn(withoutKey(unfinished(error)), event(error, record) + "The application's error handler gets it.");
        }
    }

    private static String event(Exception error, ConsumerRecord<?, ?> record) {
        return "Message %s-%s@%s failed with %s. "
                .formatted(record.topic(), record.partition(), record.offset(), reason(error));
    }

    @Override
    public void handleOtherException(
            Exception error, Consumer<?, ?> consumer, MessageListenerContainer container, boolean batchListener) {
        delegate.handleOtherException(error, consumer, container, batchListener);
    }

    @Override
    public boolean seeksAfterHandling() {
        return delegate.seeksAfterHandling();
    }

    @Override
    public boolean isAckAfterHandle() {
        return delegate.isAckAfterHandle();
    }

    @Override
    public void setAckAfterHandle(boolean ack) {
        delegate.setAckAfterHandle(ack);
    }

    @Override
    public boolean deliveryAttemptHeader() {
        return delegate.deliveryAttemptHeader();
    }

    @Override
    public int deliveryAttempt(TopicPartitionOffset offset) {
        return delegate.deliveryAttempt(offset);
    }

    @Override
    public void clearThreadState() {
        attempts.forgetAll();
        delegate.clearThreadState();
    }

    /** Older versions of Spring Kafka lack this method, and never call it. */
    @Override
    public void clearThreadStateFor(Collection<TopicPartition> partitions) {
        attempts.forget(partitions);
        delegate.clearThreadStateFor(partitions);
    }

    @Override
    public void onPartitionsAssigned(
            Consumer<?, ?> consumer, Collection<TopicPartition> partitions, Runnable publishPause) {
        delegate.onPartitionsAssigned(consumer, partitions, publishPause);
    }
}

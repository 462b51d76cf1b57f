package io.idemd.spring.kafka;

import io.idemd.IdemException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import org.aopalliance.intercept.MethodInterceptor;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.TopicPartition;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.aop.support.AopUtils;
import org.springframework.core.log.LogAccessor;
import org.springframework.kafka.KafkaException;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.ConsumerAwareRecordRecoverer;
import org.springframework.kafka.listener.ConsumerRecordRecoverer;
import org.springframework.kafka.listener.ExceptionClassifier;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.listener.SeekUtils;

/** An error handler that passes a message only after the recoverer has accepted it. */
final class Redelivery implements CommonErrorHandler {
    private static final LogAccessor LOG = new LogAccessor(Redelivery.class);
    private static final int MAX_PAUSE_FACTOR = 10;
    private static final Set<String> RECORD_METHODS = Set.of("handleOne", "handleRemaining");

    private final Supplier<ConsumerRecordRecoverer> recoverer;
    private final Duration pause;

    Redelivery(Supplier<ConsumerRecordRecoverer> recoverer, Duration pause) {
        this.recoverer = recoverer;
        this.pause = pause;
    }

    /**
     * Takes the errors of idempotent calls away from {@code original}, or all errors of messages. A
     * proxy forwards the rest, because the interface gains methods between Spring's versions.
     */
    CommonErrorHandler before(CommonErrorHandler original, boolean allErrors) {
        var proxy = new ProxyFactory(original);
        proxy.addAdvice((MethodInterceptor) call -> {
            boolean ours = RECORD_METHODS.contains(call.getMethod().getName())
                    && (allErrors || failureOfCall((Exception) call.getArguments()[0]) != null);
            return ours
                    ? AopUtils.invokeJoinpointUsingReflection(this, call.getMethod(), call.getArguments())
                    : call.proceed();
        });
        return (CommonErrorHandler) proxy.getProxy();
    }

    @Override
    public void handleRemaining(
            Exception error,
            List<ConsumerRecord<?, ?>> records,
            Consumer<?, ?> consumer,
            MessageListenerContainer container) {
        SeekUtils.seekOrRecover(
                error,
                records,
                consumer,
                container,
                true,
                (record, cause) -> handleOne(cause, record, consumer, container),
                LOG,
                KafkaException.Level.DEBUG);
    }

    @Override
    public boolean handleOne(
            Exception error, ConsumerRecord<?, ?> record, Consumer<?, ?> consumer, MessageListenerContainer container) {
        var partition = new TopicPartition(record.topic(), record.partition());
        Throwable failure = failureOfCall(error);
        // Exceptions from outside the call, such as those of a JSON converter, quote the payload.
        String reason = failure instanceof IdemException e ? e.kind() + ": " + e.getMessage() : types(error);
        String event = "Message " + partition + "@" + record.offset() + " failed with " + reason + ". ";
        boolean permanent =
                failure instanceof IdemException e ? isPermanent(e) : failure == null && isUnreadable(error);
        if (!permanent) {
            boolean routine = failure instanceof IdemException && failure.getCause() == null;
            LOG.warn(routine ? null : failure, event + "The container will redeliver it.");
        } else if (recover(error, record, consumer, event)) {
            return true;
        }
        pause(
                container.getContainerFor(record.topic(), record.partition()),
                partition,
                consumer.paused().size());
        return false;
    }

    private boolean recover(Exception error, ConsumerRecord<?, ?> record, Consumer<?, ?> consumer, String event) {
        try {
            ConsumerRecordRecoverer target = recoverer.get();
            if (target == null) {
                LOG.error(event + "It blocks its partition. Define a ConsumerRecordRecoverer bean.");
                return false;
            }
            if (target instanceof ConsumerAwareRecordRecoverer aware) {
                aware.accept(record, consumer, error);
            } else {
                target.accept(record, error);
            }
            LOG.warn(event + "The recoverer has accepted it.");
            return true;
        } catch (RuntimeException e) {
            LOG.error(event + "It blocks its partition, because the recoverer failed with " + types(e));
            return false;
        }
    }

    /** The consumer still polls, so it stays in its group and serves its other partitions. */
    private void pause(MessageListenerContainer container, TopicPartition partition, int alreadyPaused) {
        if (!container.isPartitionPauseRequested(partition)) {
            // Each failure discards a fetch, so frequent failures of many partitions would starve the rest.
            long delayMs = pause.toMillis() * Math.min(1 + alreadyPaused, MAX_PAUSE_FACTOR);
            container.pausePartition(partition);
            CompletableFuture.delayedExecutor(delayMs, TimeUnit.MILLISECONDS, Runnable::run)
                    .execute(() -> container.resumePartition(partition));
        }
    }

    /** Returns the cause that came from an idempotent call, or null. */
    private static Throwable failureOfCall(Exception error) {
        List<Throwable> causes = causes(error);
        return causes.stream()
                .filter(IdemException.class::isInstance)
                .findFirst()
                .or(() -> causes.stream().filter(WorkFailures::contains).findFirst())
                .orElse(null);
    }

    private static boolean isPermanent(IdemException error) {
        return switch (error.kind()) {
            case INVALID, CONFLICT, UNSTORABLE, UNDECODABLE, KEY_DESTROYED -> true;
            case PENDING, ABANDONED, STORE, NO_EFFECT, HOLD_LOST, UNSETTLED, KEY_UNAVAILABLE -> false;
        };
    }

    private static boolean isUnreadable(Exception error) {
        return ExceptionClassifier.defaultFatalExceptionsList().stream()
                .anyMatch(type -> causes(error).stream().anyMatch(type::isInstance));
    }

    private static String types(Exception error) {
        return causes(error).stream()
                .map(e -> e.getClass().getSimpleName())
                .toList()
                .toString();
    }

    private static List<Throwable> causes(Exception error) {
        var causes = new ArrayList<Throwable>();
        for (Throwable e = error; e != null && !causes.contains(e); e = e.getCause()) {
            causes.add(e);
        }
        return causes;
    }
}

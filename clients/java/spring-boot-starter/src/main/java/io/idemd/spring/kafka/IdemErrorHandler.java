package io.idemd.spring.kafka;

import io.idemd.IdemException;
import io.idemd.spring.IdempotentMethods;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Supplier;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.common.TopicPartition;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.core.log.LogAccessor;
import org.springframework.kafka.KafkaException;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.ConsumerAwareRecordRecoverer;
import org.springframework.kafka.listener.ConsumerRecordRecoverer;
import org.springframework.kafka.listener.ExceptionClassifier;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.listener.SeekUtils;
import org.springframework.validation.method.MethodValidationException;

/** An error handler that passes a message only after the recoverer has accepted it. */
final class IdemErrorHandler implements CommonErrorHandler {
    private static final LogAccessor LOG = new LogAccessor(IdemErrorHandler.class);
    private static final int MAX_PAUSE_FACTOR = 10;
    private static final Set<String> RECORD_METHODS = Set.of("handleOne", "handleRemaining");
    private static final Set<String> BATCH_METHODS = Set.of("handleBatch", "handleBatchAndReturnRemaining");

    private final Supplier<ConsumerRecordRecoverer> recoverer;
    private final Duration pause;

    IdemErrorHandler(Supplier<ConsumerRecordRecoverer> recoverer, Duration pause) {
        this.recoverer = recoverer;
        this.pause = pause;
    }

    /** Marks the handlers that {@link #before} returns. It is public for proxies of other class loaders. */
    public interface Installed {}

    /**
     * Returns a handler that sends the failures of idempotent calls here, and all else to {@code original}.
     * It is a proxy, because the interface gains methods between Spring's versions.
     *
     * @param allErrors whether the other failures of a record listener also come here
     */
    CommonErrorHandler before(CommonErrorHandler original, boolean allErrors) {
        var proxy = new ProxyFactory(original);
        proxy.addInterface(Installed.class);
        proxy.addAdvice((MethodInterceptor) call -> {
            if (BATCH_METHODS.contains(call.getMethod().getName())) {
                return interceptBatch(call);
            }
            boolean ours = RECORD_METHODS.contains(call.getMethod().getName())
                    && (allErrors || failureOfCall((Exception) call.getArguments()[0]) != null);
            return ours
                    ? AopUtils.invokeJoinpointUsingReflection(this, call.getMethod(), call.getArguments())
                    : call.proceed();
        });
        return (CommonErrorHandler) proxy.getProxy();
    }

    /** The original handler reruns the listener itself, so an idempotent call can first fail in such a rerun. */
    private Object interceptBatch(MethodInvocation call) throws Throwable {
        Object[] arguments = call.getArguments();
        var error = new AtomicReference<>((Exception) arguments[0]);
        var listener = (Runnable) arguments[4];
        arguments[4] = (Runnable) () -> {
            try {
                listener.run();
            } catch (RuntimeException e) {
                if (failureOfCall(e) == null) {
                    throw e;
                }
                error.set(e);
            }
        };
        Object remaining = failureOfCall(error.get()) == null ? call.proceed() : null;
        if (failureOfCall(error.get()) == null) {
            return remaining;
        }
        var batch = (ConsumerRecords<?, ?>) arguments[1];
        var consumer = (Consumer<?, ?>) arguments[2];
        for (TopicPartition partition : batch.partitions()) {
            if (consumer.assignment().contains(partition)) {
                consumer.seek(partition, batch.records(partition).get(0).offset());
                pause((MessageListenerContainer) arguments[3], partition, consumer);
            }
        }
        // The container logs this exception, and does not commit the batch.
        throw new KafkaException("A batch of " + batch.partitions() + " failed with " + reason(error.get())
                + ". It blocks these partitions, because the failed message is unknown. Use a record listener.");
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
        String event = "Message " + partition + "@" + record.offset() + " failed with " + reason(error) + ". ";
        boolean permanent = failure instanceof IdemException e
                ? isPermanent(e)
                : failure == null ? isUnreadable(error) : !IdempotentMethods.isFailureOfWork(failure);
        if (!permanent) {
            boolean routine = failure instanceof IdemException && failure.getCause() == null;
            LOG.warn(routine ? null : failure, event + "The container will redeliver it.");
        } else if (recover(error, record, consumer, event)) {
            return true;
        }
        pause(container, partition, consumer);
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
    private void pause(MessageListenerContainer parent, TopicPartition partition, Consumer<?, ?> consumer) {
        MessageListenerContainer container = parent.getContainerFor(partition.topic(), partition.partition());
        if (!container.isPartitionPauseRequested(partition)) {
            // Each failure discards a fetch, so frequent failures of many partitions would starve the rest.
            long delayMs = pause.toMillis() * Math.min(1 + consumer.paused().size(), MAX_PAUSE_FACTOR);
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
                .or(() -> causes.stream()
                        .filter(IdempotentMethods::isFailureOfWork)
                        .findFirst())
                .or(() -> causes.stream().filter(IdemErrorHandler::isViolation).findFirst())
                .orElse(null);
    }

    /** Recognizes the refusal of a {@code @Validated} idempotent bean. Jakarta Validation is optional. */
    private static boolean isViolation(Throwable error) {
        if (error instanceof MethodValidationException adapted) {
            return ListenerCheck.hasCoveredMethod(adapted.getTarget().getClass());
        }
        var properties = new BeanWrapperImpl(error);
        String path = "constraintViolations[0].rootBeanClass";
        return error.getClass().getName().equals("jakarta.validation.ConstraintViolationException")
                && properties.isReadableProperty(path)
                && ListenerCheck.hasCoveredMethod((Class<?>) properties.getPropertyValue(path));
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

    /** Exceptions from outside the call, such as those of a JSON converter, quote the payload. */
    private static String reason(Exception error) {
        return failureOfCall(error) instanceof IdemException e ? e.kind() + ": " + e.getMessage() : types(error);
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

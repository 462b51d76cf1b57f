package io.idemd.spring.kafka;

import io.idemd.spring.ListenerFailure;
import java.time.Duration;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.common.errors.WakeupException;
import org.springframework.kafka.listener.MessageListenerContainer;

/**
 * Runs a batch listener again for the application's handler, and waits while a call does.
 *
 * <p>Spring's handler retries a batch in a loop, whose count a redelivery would lose. The handler pauses the consumer
 * for that loop, so a rerun can wait in place, and can poll to stay in its group.
 */
final class BatchRerun implements Runnable {
    private static final Duration POLL = Duration.ofMillis(100);

    private final Runnable listener;
    private final Consumer<?, ?> consumer;
    private final MessageListenerContainer container;
    private final Duration pause;

    private RuntimeException unfinished;

    BatchRerun(Runnable listener, Consumer<?, ?> consumer, MessageListenerContainer container, Duration pause) {
        this.listener = listener;
        this.consumer = consumer;
        this.container = container;
        this.pause = pause;
    }

    /** Also returns if it can wait no longer, because the handler would count an exception. */
    @Override
    public void run() {
        do {
            try {
                listener.run();
                unfinished = null;
            } catch (RuntimeException e) {
                if (ListenerFailure.of(e) != ListenerFailure.WAITING) {
                    unfinished = null;
                    throw Attempts.ofRerun(e);
                }
                unfinished = e;
            }
        } while (unfinished != null && pause());
    }

    /** Returns the error of a rerun that has ended without a result, or null. That batch needs a redelivery. */
    RuntimeException unfinished() {
        return unfinished;
    }

    private boolean pause() {
        long startNanos = System.nanoTime();
        try {
            do {
                // The poll of a partition that is not paused would skip messages.
                if (!container.isRunning() || !consumer.paused().containsAll(consumer.assignment())) {
                    return false;
                }
                // A rebalance within the poll can add a partition, which only Spring's own handlers pause.
                ConsumerRecords<?, ?> early = consumer.poll(POLL);
                early.partitions()
                        .forEach(partition -> consumer.seek(
                                partition, early.records(partition).getFirst().offset()));
            } while (System.nanoTime() - startNanos < pause.toNanos());
            return true;
        } catch (WakeupException e) {
            return false;
        }
    }
}

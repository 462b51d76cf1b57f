package io.idemd.example;

import io.idemd.NoEffectException;
import java.time.Duration;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.kafka.listener.RecordInterceptor;
import org.springframework.stereotype.Component;

/** Stops a late worker. The interrupt of a lost hold is not enough, because a paused process gets it late. */
@Component
class Deadline implements RecordInterceptor<Object, Object> {
    private final ThreadLocal<Long> deliveryNanos = new ThreadLocal<>();
    private final Duration hold;

    Deadline(@Value("${idemd.hold}") Duration hold) {
        this.hold = hold;
    }

    @Override
    public ConsumerRecord<Object, Object> intercept(
            ConsumerRecord<Object, Object> record, Consumer<Object, Object> consumer) {
        deliveryNanos.set(System.nanoTime());
        return record;
    }

    /** Returns only within the hold, which starts after the delivery. The second half is a margin. */
    void check() {
        if (System.nanoTime() - deliveryNanos.get() > hold.toNanos() / 2) {
            throw new NoEffectException("The worker got the order's lock too late.");
        }
    }
}

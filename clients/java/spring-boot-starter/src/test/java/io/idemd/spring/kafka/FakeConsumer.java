package io.idemd.spring.kafka;

import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLongArray;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.MockConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.InterruptException;
import org.apache.kafka.common.errors.TimeoutException;

/** Gives MockConsumer a log of two partitions, so that real containers can seek without a broker. */
@SuppressWarnings({"deprecation", "removal"})
final class FakeConsumer extends MockConsumer<Object, Object> {
    static final List<TopicPartition> PARTITIONS = List.of(new TopicPartition("t", 0), new TopicPartition("t", 1));

    final AtomicLongArray commits = new AtomicLongArray(2);
    final AtomicInteger polls = new AtomicInteger();
    final AtomicInteger commitsToFail = new AtomicInteger();
    private final List<List<Object>> logs = List.of(new CopyOnWriteArrayList<>(), new CopyOnWriteArrayList<>());

    FakeConsumer() {
        super(org.apache.kafka.clients.consumer.OffsetResetStrategy.EARLIEST);
        updateBeginningOffsets(Map.of(PARTITIONS.get(0), 0L, PARTITIONS.get(1), 0L));
    }

    void send(int partition, Object... values) {
        logs.get(partition).addAll(List.of(values));
    }

    /** Revokes and assigns both partitions in the next poll. */
    void rejoin() {
        schedulePollTask(() -> {
            // A real consumer forgets the pause of a revoked partition.
            resume(assignment());
            rebalance(List.of());
            rebalance(PARTITIONS);
            PARTITIONS.forEach(p -> seek(p, commits.get(p.partition())));
        });
    }

    @Override
    public void subscribe(Collection<String> topics, ConsumerRebalanceListener listener) {
        super.subscribe(topics, listener);
        rejoin();
    }

    @Override
    public ConsumerRecords<Object, Object> poll(Duration timeout) {
        if (Thread.interrupted()) {
            throw new InterruptException("poll");
        }
        LockSupport.parkNanos(2_000_000);
        for (TopicPartition partition : assignment()) {
            List<Object> log = logs.get(partition.partition());
            for (int i = (int) position(partition); i < log.size() && !paused().contains(partition); i++) {
                addRecord(new ConsumerRecord<>("t", partition.partition(), i, null, log.get(i)));
            }
        }
        polls.incrementAndGet();
        return super.poll(timeout);
    }

    @Override
    public void commitSync(Map<TopicPartition, OffsetAndMetadata> offsets, Duration timeout) {
        if (commitsToFail.getAndDecrement() > 0) {
            throw new TimeoutException("commit");
        }
        offsets.forEach((partition, offset) -> commits.set(partition.partition(), offset.offset()));
    }

    @Override
    public void wakeup() {
        // A poll never blocks.
    }
}

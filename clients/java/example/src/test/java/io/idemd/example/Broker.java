package io.idemd.example;

import io.idemd.testing.Idemd;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.RemoveMembersFromConsumerGroupOptions;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.kafka.test.EmbeddedKafkaKraftBroker;

/** Spring's embedded broker and its clients. Each consumer group has the name of its topic. */
final class Broker implements AutoCloseable {
    static final int PARTITIONS = 4;

    private final EmbeddedKafkaKraftBroker broker;
    private final Map<TopicPartition, Long> ends = new HashMap<>();
    private final Map<String, Object> client;
    private final Admin admin;
    private final KafkaProducer<String, String> producer;

    Broker(String... topics) {
        broker = new EmbeddedKafkaKraftBroker(1, PARTITIONS, topics);
        broker.brokerProperties(Map.of("offsets.topic.num.partitions", "1", "broker.session.timeout.ms", "120000"));
        broker.setAdminTimeout(120);
        broker.afterPropertiesSet();
        client = Map.of("bootstrap.servers", address());
        admin = Admin.create(client);
        producer = new KafkaProducer<>(client, new StringSerializer(), new StringSerializer());
    }

    String address() {
        return broker.getBrokersAsString();
    }

    /** Returns the message's name in the service's log. */
    String send(String topic, int partition, String value) throws Exception {
        long offset = producer.send(new ProducerRecord<>(topic, partition, null, value))
                .get()
                .offset();
        ends.put(new TopicPartition(topic, partition), offset + 1);
        return topic + "-" + partition + "@" + offset;
    }

    boolean isCommitted(TopicPartition partition) throws Exception {
        var committed = admin.listConsumerGroupOffsets(partition.topic())
                .partitionsToOffsetAndMetadata()
                .get()
                .get(partition);
        return committed != null && committed.offset() == ends.get(partition);
    }

    void awaitAllCommitted() {
        ends.keySet().forEach(partition -> Idemd.await(partition + " is committed", () -> isCommitted(partition)));
    }

    void awaitMembers(String group, int count) {
        Idemd.await(group + " has " + count + " members", () -> {
            var state = admin.describeConsumerGroups(List.of(group)).all().get().get(group);
            return state.groupState() == GroupState.STABLE && state.members().size() == count;
        });
    }

    /** Replaces a short session timeout, which would also evict live members on a loaded machine. */
    void evictMembers(String group) throws Exception {
        admin.removeMembersFromConsumerGroup(group, new RemoveMembersFromConsumerGroupOptions())
                .all()
                .get();
    }

    List<ConsumerRecord<String, String>> read(String topic) {
        try (var consumer = new KafkaConsumer<>(client, new StringDeserializer(), new StringDeserializer())) {
            var partitions = IntStream.range(0, PARTITIONS)
                    .mapToObj(i -> new TopicPartition(topic, i))
                    .toList();
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            long count = consumer.endOffsets(partitions).values().stream().reduce(0L, Long::sum);
            var records = new ArrayList<ConsumerRecord<String, String>>();
            Idemd.await(topic + " is read", () -> {
                consumer.poll(Duration.ofMillis(100)).forEach(records::add);
                return records.size() >= count;
            });
            return records;
        }
    }

    @Override
    public void close() {
        producer.close(Duration.ZERO);
        admin.close(Duration.ZERO);
        broker.destroy();
    }
}

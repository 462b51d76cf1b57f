package io.idemd.spring.kafka;

import static io.idemd.testing.Idemd.await;
import static org.assertj.core.api.Assertions.assertThat;

import io.idemd.Call;
import io.idemd.Codec;
import io.idemd.IdemExecutor;
import io.idemd.MemoryStore;
import io.idemd.Resolution;
import io.idemd.spring.IdemdAutoConfiguration;
import io.idemd.spring.Idempotent;
import io.idemd.spring.IdempotentResolver;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.consumer.Consumer;
import org.junit.jupiter.api.AfterEach;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.util.TestPropertyValues;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.kafka.annotation.EnableKafka;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.ConsumerRecordRecoverer;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.util.backoff.FixedBackOff;

/** An application with its own container factory. A message's first letter is its key, and the whole its fingerprint. */
abstract class KafkaFixture {
    final AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();
    final ConcurrentKafkaListenerContainerFactory<Object, Object> factory =
            new ConcurrentKafkaListenerContainerFactory<>();
    final FakeConsumer consumer = new FakeConsumer();
    final MemoryStore store = new MemoryStore();
    final List<String> done = new CopyOnWriteArrayList<>();
    final List<Object> deadLetters = new CopyOnWriteArrayList<>();
    final AtomicInteger deliveries = new AtomicInteger();
    final AtomicInteger failedRuns = new AtomicInteger();
    /** The work fails with this exception for the key "x". */
    volatile RuntimeException failure = new IllegalStateException("The provider is down.");

    volatile Resolution<Void> resolution = Resolution.unknown();
    final List<Exception> deadLetterErrors = new CopyOnWriteArrayList<>();
    final ConsumerRecordRecoverer recoverer = (record, error) -> {
        deadLetterErrors.add(error);
        deadLetters.add(record.value());
    };
    /** It gives a message three attempts. */
    CommonErrorHandler delegate = new DefaultErrorHandler(recoverer, new FixedBackOff(0, 2));

    boolean hasHandler = true;
    Duration pause = Duration.ofMillis(1);

    KafkaFixture() {
        factory.setConsumerFactory(
                new DefaultKafkaConsumerFactory<>(
                        new HashMap<>(Map.of("group.id", "g", "auto.offset.reset", "earliest"))) {
                    @Override
                    protected Consumer<Object, Object> createRawConsumer(Map<String, Object> properties) {
                        return consumer;
                    }
                });
        factory.setRecordInterceptor((record, ignored) -> {
            deliveries.incrementAndGet();
            return record;
        });
    }

    void start(Class<?>... beans) {
        TestPropertyValues.of("idemd.prefix=test:", "idemd.hold=10m").applyTo(context);
        context.getBeanFactory().registerResolvableDependency(KafkaFixture.class, this);
        context.registerBean(MemoryStore.class, () -> store);
        context.registerBean(
                "kafkaListenerContainerFactory", ConcurrentKafkaListenerContainerFactory.class, () -> factory);
        context.registerBean("resolver", IdempotentResolver.class, () -> call -> resolution);
        if (hasHandler) {
            factory.setCommonErrorHandler(new IdemErrorHandler(delegate, pause));
        }
        context.register(beans);
        context.register(Enabled.class, IdemdAutoConfiguration.class, IdemdKafkaAutoConfiguration.class);
        context.refresh();
    }

    @AfterEach
    void stop() {
        context.close();
    }

    void work(String message) {
        RuntimeException error = failure;
        if (error != null && message.startsWith("x")) {
            failedRuns.incrementAndGet();
            throw error;
        }
        done.add(message);
    }

    /** Ends the hold of the failed attempt, and lets the next attempt succeed. */
    void repair() {
        failure = null;
        resolution = Resolution.runAgain();
        store.advance(Duration.ofMinutes(11));
    }

    MessageListenerContainer container() {
        return context.getBean(KafkaListenerEndpointRegistry.class)
                .getListenerContainers()
                .iterator()
                .next();
    }

    void awaitCommit(int partition, long offset) {
        await("offset " + offset + " is committed", () -> consumer.commits.get(partition) == offset);
    }

    /** Ends a hold only after the message has waited for it, so that pauses lie between its attempts. */
    void endHoldsUntilCommit(long offset) {
        while (consumer.commits.get(0) < offset) {
            assertThat(deliveries).as("the message is redelivered for ever").hasValueLessThan(1000);
            int goal = deliveries.get() + 5;
            await("the message waits", () -> deliveries.get() > goal || consumer.commits.get(0) >= offset);
            whileNoCallRuns(() -> store.advance(Duration.ofMinutes(11)));
        }
    }

    /** A call whose hold ends between its BEGIN and its failure would skip the wait. */
    private void whileNoCallRuns(Runnable action) {
        int polls = consumer.polls.get();
        consumer.schedulePollTask(action);
        await("the consumer polls", () -> consumer.polls.get() > polls + 2);
    }

    void awaitPolls() {
        int goal = consumer.polls.get() + 20;
        await("the consumer polls", () -> consumer.polls.get() > goal);
    }

    /** Waits for more deliveries than Spring's own handler makes. */
    void assertBlockedAt(long offset) {
        int goal = deliveries.get() + 15;
        await("the message is redelivered", () -> deliveries.get() > goal || consumer.commits.get(0) > offset);
        assertThat(consumer.commits.get(0)).isEqualTo(offset);
        assertThat(deadLetters).isEmpty();
    }

    @EnableKafka
    static class Enabled {}

    static class Base {
        @Autowired
        KafkaFixture test;
    }

    static class Annotated extends Base {
        @KafkaListener(topics = "t")
        @Idempotent(name = "charge", key = "#p0.substring(0, 1)", fingerprint = "#p0", resolver = "resolver")
        public void listen(String message) {
            test.work(message);
        }
    }

    static class Service extends Base {
        @Idempotent(name = "service", key = "#p0.substring(0, 1)", fingerprint = "#p0", resolver = "resolver")
        public void charge(String message) {
            test.work(message);
        }
    }

    static class Caller {
        @Autowired
        Service service;

        @KafkaListener(topics = "t")
        public void listen(String message) {
            service.charge(message);
        }
    }

    record Executing(IdemExecutor executor, KafkaFixture test) {
        @KafkaListener(topics = "t")
        public void listen(String message) {
            var call = Call.of(message.substring(0, 1), Codec.utf8())
                    .fingerprint(message)
                    .resolver(abandoned -> test.failure == null ? Resolution.runAgain() : Resolution.unknown());
            executor.run(call, () -> {
                test.work(message);
                return "";
            });
        }
    }

    static class Unrelated extends Base {
        @KafkaListener(topics = "t")
        public void listen(String message) {
            test.work(message);
        }
    }
}

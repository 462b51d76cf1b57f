package io.idemd.example;

import static io.idemd.testing.Idemd.await;
import static org.assertj.core.api.Assertions.assertThat;

import io.idemd.Resolution;
import io.idemd.spring.IdemdAutoConfiguration;
import io.idemd.spring.Idempotent;
import io.idemd.spring.IdempotentResolver;
import io.idemd.spring.kafka.IdemdKafkaAutoConfiguration;
import io.idemd.testing.Idemd;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.TopicPartition;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.kafka.autoconfigure.KafkaAutoConfiguration;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.MapPropertySource;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.util.backoff.FixedBackOff;

/** Small consumers on Boot's own configuration, with a real broker. The second of three orders meets a fault. */
class KafkaRetriesTest {
    @AutoClose
    static Idemd idemd;

    @AutoClose
    static Broker broker;

    @AutoClose
    final AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();

    private final List<String> paid = new CopyOnWriteArrayList<>();
    private final AtomicInteger deliveries = new AtomicInteger();
    private final AtomicInteger faults = new AtomicInteger();
    private final AtomicInteger questions = new AtomicInteger();
    private volatile Resolution<Void> resolution = Resolution.unknown();
    private volatile Runnable fault = () -> {
        throw new IllegalStateException("The order has no address.");
    };

    @BeforeAll
    static void startServers() {
        idemd = Idemd.server();
        broker = new Broker("asking", "asking-dlt", "silent", "silent-dlt", "defaults", "restart", "restart-dlt");
    }

    @ParameterizedTest
    @CsvSource({"asking, true, 3", "silent, false, 1"})
    void workThatAlwaysThrowsGetsTheApplicationsAttempts(String topic, boolean runsAgain, int runs) throws Exception {
        resolution = runsAgain ? Resolution.runAgain() : Resolution.unknown();
        start(topic, "1s", Annotated.class, ThreeAttempts.class);
        awaitCommit(topic);
        assertThat(paid).containsExactly("first", "third");
        assertThat(broker.read(topic + "-dlt"))
                .extracting(ConsumerRecord::value)
                .containsExactly("second");
        assertThat(faults).hasValue(runs);
        assertThat(questions).hasValue(2);
    }

    @Test
    void bootsDefaultsOutlastAHold() throws Exception {
        Runnable failure = fault;
        fault = () -> {
            fault = () -> {};
            failure.run();
        };
        resolution = Resolution.runAgain();
        start("defaults", "3s", Caller.class, Bank.class);
        awaitCommit("defaults");
        assertThat(paid).containsExactly("first", "second", "third");
    }

    @Test
    void aRestartOfIdemdUsesUpNoAttempt() throws Exception {
        Idemd.Node server = idemd.primary();
        fault = server::kill;
        start("restart", "10m", Caller.class, Bank.class, ThreeAttempts.class);
        try {
            await("the second order has had four deliveries", () -> deliveries.get() >= 5);
        } finally {
            server.start();
        }
        awaitCommit("restart");
        assertThat(paid).containsExactly("first", "second", "third");
        assertThat(broker.read("restart-dlt")).isEmpty();
    }

    private void start(String topic, String hold, Class<?>... beans) throws Exception {
        for (String order : List.of("first", "second", "third")) {
            broker.send(topic, 0, order);
        }
        Map<String, Object> properties = Map.of(
                "topic",
                topic,
                "idemd.urls",
                idemd.urls().getFirst(),
                "idemd.prefix",
                topic + ":",
                "idemd.hold",
                hold,
                "idemd.retry-for",
                "0s",
                "idemd.confirm-for",
                "500ms",
                "spring.kafka.bootstrap-servers",
                broker.address(),
                "spring.kafka.consumer.auto-offset-reset",
                "earliest",
                "spring.kafka.consumer.fetch-max-wait",
                "50ms",
                "spring.kafka.listener.poll-timeout",
                "100ms");
        context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", properties));
        context.getBeanFactory().registerResolvableDependency(KafkaRetriesTest.class, this);
        context.registerBean("resolver", IdempotentResolver.class, () -> call -> {
            questions.incrementAndGet();
            return resolution;
        });
        context.register(beans);
        context.register(KafkaAutoConfiguration.class, IdemdAutoConfiguration.class, IdemdKafkaAutoConfiguration.class);
        context.refresh();
    }

    private static void awaitCommit(String topic) {
        await("all orders are committed", () -> broker.isCommitted(new TopicPartition(topic, 0)));
    }

    private void pay(String order) {
        if (order.equals("second")) {
            faults.incrementAndGet();
            fault.run();
        }
        paid.add(order);
    }

    /** These classes have no stereotype, because the example service would find them in its package. */
    static class ThreeAttempts {
        @Bean
        DefaultErrorHandler errorHandler(KafkaTemplate<?, ?> kafka) {
            return new DefaultErrorHandler(new DeadLetterPublishingRecoverer(kafka), new FixedBackOff(0, 2));
        }
    }

    static class Annotated {
        @Autowired
        KafkaRetriesTest test;

        @KafkaListener(id = "${topic}", topics = "${topic}")
        @Idempotent(name = "pay", key = "#order", resolver = "resolver")
        public void listen(String order) {
            test.pay(order);
        }
    }

    static class Bank {
        @Autowired
        KafkaRetriesTest test;

        @Idempotent(name = "pay", key = "#order", resolver = "resolver")
        public void pay(String order) {
            test.pay(order);
        }
    }

    record Caller(Bank bank, KafkaRetriesTest test) {
        @KafkaListener(id = "${topic}", topics = "${topic}")
        public void listen(String order) {
            test.deliveries.incrementAndGet();
            bank.pay(order);
        }
    }
}

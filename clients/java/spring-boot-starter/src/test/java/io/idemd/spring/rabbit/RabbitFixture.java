package io.idemd.spring.rabbit;

import static io.idemd.testing.Idemd.await;
import static java.nio.charset.StandardCharsets.UTF_8;

import io.idemd.RedisStore;
import io.idemd.Resolution;
import io.idemd.spring.IdemdAutoConfiguration;
import io.idemd.spring.Idempotent;
import io.idemd.spring.IdempotentResolver;
import io.idemd.testing.Idemd;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.springframework.amqp.core.Message;
import org.springframework.amqp.core.QueueBuilder;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.amqp.rabbit.config.AbstractRabbitListenerContainerFactory;
import org.springframework.amqp.rabbit.config.DirectRabbitListenerContainerFactory;
import org.springframework.amqp.rabbit.config.SimpleRabbitListenerContainerFactory;
import org.springframework.amqp.rabbit.connection.CachingConnectionFactory;
import org.springframework.amqp.rabbit.core.RabbitAdmin;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.SpringBootVersion;
import org.springframework.boot.test.util.TestPropertyValues;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.util.ClassUtils;

/**
 * A mailer on Boot's own configuration for RabbitMQ, with a real broker and a real idemd. Each test has its own prefix,
 * and its own queue with dead letters. A message's first letter is its key, and the whole its fingerprint.
 */
abstract class RabbitFixture {
    private static final boolean IS_BOOT_3 = SpringBootVersion.getVersion().startsWith("3.");

    static Idemd idemd;
    /** All tests share the store, whose end takes a second. */
    private static RedisStore store;

    private static RabbitMq broker;
    private static CachingConnectionFactory connections;

    final AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();
    final String queue = UUID.randomUUID().toString();
    final String deadQueue = queue + ".dead";
    final RabbitTemplate rabbit = new RabbitTemplate(connections);
    final RabbitAdmin admin = new RabbitAdmin(connections);

    final List<String> sent = new CopyOnWriteArrayList<>();
    /** The broker's deliveries, without the repeats of a listener. */
    final AtomicInteger deliveries = new AtomicInteger();
    /** The runs of the work for the key "x". */
    final AtomicInteger runs = new AtomicInteger();

    final AtomicInteger questions = new AtomicInteger();
    /** The provider's behaviour in each run for the key "x". It gets the number of the run. */
    volatile Consumer<Integer> provider = run -> {};

    volatile Resolution<Void> resolution = Resolution.unknown();

    private final List<String> properties = new ArrayList<>();
    private final List<String> deadLetters = new ArrayList<>();

    @BeforeAll
    static void startServers() throws IOException {
        idemd = Idemd.server();
        store = RedisStore.builder().urls(idemd.urls()).build();
        broker = new RabbitMq();
        connections = new CachingConnectionFactory(RabbitMq.HOST, broker.port);
    }

    @AfterAll
    static void stopServers() {
        connections.destroy();
        broker.close();
        store.close();
        idemd.close();
    }

    @BeforeEach
    void declareQueues() {
        admin.declareQueue(QueueBuilder.durable(deadQueue).build());
        declareQueue(Map.of());
    }

    void declareQueue(Map<String, Object> arguments) {
        admin.deleteQueue(queue);
        admin.declareQueue(QueueBuilder.durable(queue)
                .deadLetterExchange("")
                .deadLetterRoutingKey(deadQueue)
                .withArguments(arguments)
                .build());
    }

    @AfterEach
    void stop() {
        context.close();
    }

    void set(String... pairs) {
        properties.addAll(List.of(pairs));
    }

    /** Selects the container, and Boot's retry with three attempts: "none", "stateless" or "stateful". */
    void use(String container, String retry) {
        String prefix = "spring.rabbitmq.listener." + container + ".retry.";
        set(
                "spring.rabbitmq.listener.type=" + container,
                prefix + "enabled=" + !retry.equals("none"),
                prefix + "stateless=" + !retry.equals("stateful"),
                prefix + (IS_BOOT_3 ? "max-attempts=3" : "max-retries=2"),
                prefix + "initial-interval=10ms");
    }

    void start(Class<?>... beans) {
        TestPropertyValues.of(
                        "queue=" + queue,
                        "idemd.prefix=" + queue + ":",
                        "idemd.hold=1s",
                        "idemd.retry-for=0s",
                        "spring.rabbitmq.host=" + RabbitMq.HOST,
                        "spring.rabbitmq.port=" + broker.port)
                .and(properties.toArray(String[]::new))
                .applyTo(context);
        context.getBeanFactory().registerResolvableDependency(RabbitFixture.class, this);
        context.getBeanFactory().registerSingleton("store", store);
        context.getBeanFactory().addBeanPostProcessor(new Factories(deliveries));
        context.registerBean("resolver", IdempotentResolver.class, () -> call -> {
            questions.incrementAndGet();
            return resolution;
        });
        context.register(beans);
        String boot = IS_BOOT_3 ? "autoconfigure.amqp" : "rabbitmq.autoconfigure";
        context.register(
                ClassUtils.resolveClassName("org.springframework.boot." + boot + ".RabbitAutoConfiguration", null),
                IdemdAutoConfiguration.class,
                IdemdRabbitAutoConfiguration.class);
        context.refresh();
    }

    /** A stateful retry needs the id. */
    void publish(String... messages) {
        for (String text : messages) {
            rabbit.convertAndSend(queue, (Object) text, message -> {
                message.getMessageProperties().setMessageId(UUID.randomUUID().toString());
                return message;
            });
        }
    }

    void work(String message) {
        if (message.startsWith("x")) {
            provider.accept(runs.incrementAndGet());
        }
        sent.add(message);
    }

    void awaitSent(String message) {
        await(message + " is sent", () -> sent.contains(message));
    }

    void awaitDeadLetter() {
        await("a message is a dead letter", () -> !deadLetters().isEmpty());
    }

    List<String> deadLetters() {
        for (Message letter; (letter = rabbit.receive(deadQueue)) != null; ) {
            deadLetters.add(new String(letter.getBody(), UTF_8));
        }
        return deadLetters;
    }

    /** Stops the application, and returns the number of messages that the broker still has for it. */
    long stopAndCountMessages() {
        context.close();
        return admin.getQueueInfo(queue).getMessageCount();
    }

    /** An answer of the mail server, such as 451. */
    static class SmtpException extends RuntimeException {
        private static final long serialVersionUID = 1;
    }

    private record Factories(AtomicInteger deliveries) implements BeanPostProcessor {
        @Override
        public Object postProcessAfterInitialization(Object bean, String name) {
            if (bean instanceof AbstractRabbitListenerContainerFactory<?> factory) {
                factory.setAfterReceivePostProcessors(message -> {
                    deliveries.incrementAndGet();
                    return message;
                });
            }
            if (bean instanceof SimpleRabbitListenerContainerFactory factory) {
                // This container notices a stop only between two waits for a message.
                factory.setReceiveTimeout(50L);
            }
            if (bean instanceof DirectRabbitListenerContainerFactory factory) {
                // This container replaces a closed consumer only in a periodic task.
                factory.setMonitorInterval(100L);
                factory.setFailedDeclarationRetryInterval(100L);
            }
            return bean;
        }
    }

    static class Base {
        @Autowired
        RabbitFixture test;
    }

    static class Annotated extends Base {
        @RabbitListener(queues = "${queue}")
        @Idempotent(name = "mail", key = "#p0.substring(0, 1)", fingerprint = "#p0", resolver = "resolver")
        public void listen(String message) {
            test.work(message);
        }
    }

    static class Service extends Base {
        @Idempotent(name = "service", key = "#p0.substring(0, 1)", fingerprint = "#p0", resolver = "resolver")
        public void send(String message) {
            test.work(message);
        }
    }

    record Caller(Service service) {
        @RabbitListener(queues = "${queue}")
        public void listen(String message) {
            service.send(message);
        }
    }
}

package io.idemd.spring.rabbit;

import static io.idemd.testing.Idemd.await;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.idemd.Call;
import io.idemd.Codec;
import io.idemd.IdemException;
import io.idemd.IdemExecutor;
import io.idemd.Resolution;
import io.idemd.spring.Idempotent;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import org.aopalliance.intercept.MethodInterceptor;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.amqp.core.Queue;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.amqp.rabbit.connection.ConnectionFactory;
import org.springframework.amqp.rabbit.listener.SimpleMessageListenerContainer;
import org.springframework.amqp.rabbit.retry.ImmediateRequeueMessageRecoverer;
import org.springframework.amqp.rabbit.retry.MessageRecoverer;
import org.springframework.amqp.rabbit.retry.RepublishMessageRecoverer;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.context.annotation.Bean;

@ExtendWith(OutputCaptureExtension.class)
class RabbitListenersTest extends RabbitFixture {
    private static final String WAITS = "The listener waits";

    @ParameterizedTest
    @CsvSource({"simple, none, true", "simple, stateless, true", "direct, stateless, false", "direct, stateful, true"})
    void aResolverDecidesAfterOneRefusal(String container, String retry, boolean isAnnotated) {
        use(container, retry);
        provider = RabbitListenersTest::refuseOnce;
        resolution = Resolution.runAgain();
        publish("a1", "x1", "b1");
        start(isAnnotated ? Annotated.class : Caller.class, Service.class);
        await("each message has ended", () -> sent.size() + deadLetters().size() == 3);
        assertThat(stopAndCountMessages()).isZero();
        assertThat(sent).containsExactlyInAnyOrder("a1", "x1", "b1");
        assertThat(deliveries).hasValue(retry.equals("stateless") ? 3 : 4);
    }

    @Test
    void aMailThatTheResolverFindsIsNotSentAgain() {
        use("simple", "stateless");
        provider = RabbitListenersTest::refuseOnce;
        resolution = Resolution.completed(null);
        publish("x1", "b1");
        start(Annotated.class);
        awaitSent("b1");
        assertThat(stopAndCountMessages()).isZero();
        assertThat(runs).hasValue(1);
        assertThat(deadLetters()).isEmpty();
    }

    @Test
    void aListedRefusalIsRetriedWithoutAWait(CapturedOutput output) {
        use("simple", "stateless");
        provider = RabbitListenersTest::refuseOnce;
        publish("x1");
        start(Listing.class);
        awaitSent("x1");
        assertThat(stopAndCountMessages()).isZero();
        assertThat(sent).containsExactly("x1");
        assertThat(output).doesNotContain(WAITS);
    }

    @ParameterizedTest
    @CsvSource({"simple, false, 1", "direct, true, 3"})
    void workThatAlwaysThrowsGetsTheApplicationsAttempts(String container, boolean runsAgain, int expectedRuns) {
        use(container, "stateless");
        provider = RabbitListenersTest::refuse;
        resolution = runsAgain ? Resolution.runAgain() : Resolution.unknown();
        publish("x1", "b1");
        start(Annotated.class);
        awaitSent("b1");
        awaitDeadLetter();
        assertThat(deadLetters()).containsExactly("x1");
        assertThat(runs).hasValue(expectedRuns);
        assertThat(questions).hasValue(2);
    }

    @Test
    void anAbandonedOperationDoesNotSpinWithoutARetry() {
        provider = RabbitListenersTest::refuseOnce;
        publish("x1");
        start(Annotated.class);
        await("the resolver is asked", () -> questions.get() > 0);
        long startNanos = System.nanoTime();
        int goal = questions.get() + 2;
        await("the message is redelivered", () -> questions.get() >= goal);
        assertThat(Duration.ofNanos(System.nanoTime() - startNanos)).isGreaterThan(Duration.ofSeconds(1));
        resolution = Resolution.runAgain();
        awaitSent("x1");
        assertThat(deadLetters()).isEmpty();
    }

    @ParameterizedTest
    @CsvSource({"simple, none", "direct, none", "simple, stateless", "simple, stateful"})
    void aConflictIsRejected(String container, String retry) {
        use(container, retry);
        publish("a1", "a2", "b1");
        start(Annotated.class);
        awaitSent("b1");
        awaitDeadLetter();
        assertThat(stopAndCountMessages()).isZero();
        assertThat(deadLetters()).containsExactly("a2");
        assertThat(deliveries).hasValue(3);
    }

    @ParameterizedTest
    @CsvSource({"none, reject", "stateful, reject", "stateless, reject", "stateless, republish", "stateless, requeue"})
    void noRetryHidesASecondRun(String retry, String recovery, CapturedOutput output) {
        use("simple", retry);
        if (recovery.equals("republish")) {
            admin.deleteQueue(queue);
            admin.declareQueue(new Queue(queue));
            context.registerBean(MessageRecoverer.class, () -> new RepublishMessageRecoverer(rabbit, "", deadQueue));
        } else if (recovery.equals("requeue")) {
            context.registerBean(MessageRecoverer.class, ImmediateRequeueMessageRecoverer::new);
        }
        // While the work runs, its record is deleted, and another attempt runs the work too.
        provider = run -> {
            idemd.primary().ask("DEL " + queue + ":mail:x");
            context.getBean(IdemExecutor.class).run(Call.of("mail:x", Codec.utf8()), () -> "null");
        };
        set("idemd.hold=10m");
        publish("x1");
        start(Listing.class);
        awaitDeadLetter();
        assertThat(stopAndCountMessages()).isZero();
        assertThat(deadLetters()).containsExactly("x1");
        assertThat(output).contains("failed with SUPERSEDED");
    }

    @Test
    void aConflictDoesNotDropTheRestOfItsBatch() {
        set(
                "spring.rabbitmq.listener.simple.consumer-batch-enabled=true",
                "spring.rabbitmq.listener.simple.batch-size=3");
        publish("a1", "a2", "b1");
        start(BatchCaller.class, Service.class);
        await(
                "the batch is redelivered",
                () -> deliveries.get() > 3 || !deadLetters().isEmpty());
        assertThat(deadLetters()).isEmpty();
    }

    @ParameterizedTest
    @CsvSource({"simple, none", "direct, stateless"})
    void aRestartOfIdemdUsesUpNoAttempt(String container, String retry, CapturedOutput output) {
        use(container, retry);
        set("idemd.hold=10m", "idemd.confirm-for=200ms");
        var server = idemd.primary();
        provider = run -> server.kill();
        publish("x1", "b1");
        start(Counting.class, Service.class);
        try {
            AtomicInteger calls = context.getBean(Counting.class).calls;
            await(
                    "the retry would have ended",
                    () -> calls.get() > 3 || !deadLetters().isEmpty());
        } finally {
            server.start();
        }
        assertThat(deadLetters()).isEmpty();
        awaitSent("b1");
        assertThat(stopAndCountMessages()).isZero();
        assertThat(sent).containsExactly("x1", "b1");
        assertThat(deliveries).hasValue(2);
        assertThat(output).contains("failed with UNCONFIRMED");
    }

    @ParameterizedTest
    @CsvSource({"simple, stateless", "direct, stateless", "simple, stateful"})
    void aShutdownEndsTheWaitAndRequeuesTheMessage(String container, String retry, CapturedOutput output) {
        use(container, retry);
        set(
                "idemd.hold=10m",
                "spring.rabbitmq.listener." + container + ".default-requeue-rejected=" + retry.equals("stateful"));
        provider = RabbitListenersTest::refuse;
        publish("x1");
        start(Annotated.class);
        await("the listener waits", () -> output.toString().contains(WAITS));
        context.close();
        await(
                "the message is requeued",
                () -> stopAndCountMessages() == 1 || !deadLetters().isEmpty());
        assertThat(deadLetters()).isEmpty();
        assertThat(output).contains("Successfully waited").doesNotContain("not finished");
    }

    @ParameterizedTest
    @ValueSource(strings = {"simple", "direct"})
    void aWaitOutlastsTheConsumerTimeout(String container) {
        use(container, "stateless");
        set("idemd.hold=10m");
        declareQueue(Map.of("x-consumer-timeout", 500));
        provider = RabbitListenersTest::refuseOnce;
        publish("x1");
        start(Annotated.class);
        await("a new consumer has the message", () -> deliveries.get() > 1);
        String record = idemd.primary().ask("DEL " + queue + ":mail:x");
        assertThat(record).isEqualTo(":1");
        awaitSent("x1");
        assertThat(deadLetters()).isEmpty();
    }

    @Test
    void aPlainCallKeepsItsAnswerPending() {
        set("idemd.hold=10m");
        provider = RabbitListenersTest::refuse;
        start(Caller.class, Service.class);
        var service = context.getBean(Service.class);
        assertThatThrownBy(() -> service.send("x1")).isInstanceOf(SmtpException.class);
        assertThatThrownBy(() -> service.send("x1")).hasFieldOrPropertyWithValue("kind", IdemException.Kind.PENDING);
    }

    @Test
    void theAdviceOfAContainerBeanNeverTakesAWaitForASuccess(CapturedOutput output) {
        set("idemd.hold=10m");
        provider = RabbitListenersTest::refuse;
        publish("a1", "x1");
        start(ContainerBean.class, Service.class);
        await("the listener waits", () -> output.toString().contains(WAITS));
        List<Object> successes = context.getBean(ContainerBean.class).successes;
        context.close();
        await("the message is requeued", () -> stopAndCountMessages() == 1);
        assertThat(successes).hasSize(1);
    }

    private static void refuseOnce(int run) {
        if (run == 1) {
            refuse(run);
        }
    }

    private static void refuse(int run) {
        throw new SmtpException();
    }

    static class Listing extends Base {
        @RabbitListener(queues = "${queue}")
        @Idempotent(
                name = "mail",
                key = "#p0.substring(0, 1)",
                fingerprint = {},
                noEffectFor = SmtpException.class)
        public void listen(String message) {
            test.work(message);
        }
    }

    static class Counting extends Base {
        final AtomicInteger calls = new AtomicInteger();

        @RabbitListener(queues = "${queue}")
        public void listen(String message) {
            calls.incrementAndGet();
            test.context.getBean(Service.class).send(message);
        }
    }

    record BatchCaller(Service service) {
        @RabbitListener(queues = "${queue}")
        public void listen(List<String> messages) {
            messages.forEach(service::send);
        }
    }

    static class ContainerBean extends Base {
        final List<Object> successes = new CopyOnWriteArrayList<>();

        @Bean
        SimpleMessageListenerContainer container(ConnectionFactory connections, Service service) {
            var container = new SimpleMessageListenerContainer(connections);
            container.setQueueNames(test.queue);
            container.setMessageListener(message -> service.send(new String(message.getBody(), UTF_8)));
            container.setAdviceChain((MethodInterceptor) call -> {
                call.proceed();
                successes.add(call.getArguments()[1]);
                return null;
            });
            return container;
        }
    }
}

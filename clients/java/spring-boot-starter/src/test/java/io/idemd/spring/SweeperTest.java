package io.idemd.spring;

import static io.idemd.spring.Contexts.assertFails;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.idemd.Call;
import io.idemd.Codec;
import io.idemd.IdemException.Kind;
import io.idemd.IdemExecutor;
import io.idemd.Resolution;
import io.idemd.SweepReport;
import io.micrometer.observation.ObservationRegistry;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;
import org.slf4j.MDC;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;

class SweeperTest {
    record Receipt(String id) {}

    /** Each method fails with the id that it has given to its provider. */
    static class Mails {
        @Idempotent(name = "mail", key = "#id", fingerprint = "#to", note = "'to ' + #to")
        public List<Receipt> send(String id, String to) throws IOException {
            throw new IOException(Idempotency.derive("provider"));
        }

        @Idempotent(name = "digest", key = "#id", repeatable = true, repeatFor = "15m")
        public void digest(String id) throws IOException {
            throw new IOException(Idempotency.derive("provider"));
        }
    }

    private final ApplicationContextRunner runner = Contexts.runner(Mails.class);

    private static String fail(Executable call) {
        return assertThatThrownBy(call::execute)
                .isInstanceOf(IOException.class)
                .actual()
                .getMessage();
    }

    @Test
    void theMethodReplaysASweptResultWithItsTypeAndEncryption(@TempDir Path directory) throws IOException {
        String keys = "{'fingerprint_secret':'%s','current':'a','keys':{'a':'%<s'}}".formatted("1".repeat(64));
        Path file = Files.writeString(directory.resolve("keys"), keys.replace('\'', '"'));
        // Without allow-plaintext, the method replays only an encrypted result.
        for (var variant : List.of(runner, runner.withPropertyValues("idemd.key-file=" + file))) {
            variant.run(context -> {
                var mails = context.getBean(Mails.class);
                var expected = List.of(new Receipt("a:17"), new Receipt(fail(() -> mails.send("a:17", "ann"))));
                Contexts.endHolds(context);
                IdempotentResolver<List<Receipt>> found = call ->
                        Resolution.completed(List.of(new Receipt(call.key()), new Receipt(call.derive("provider"))));
                assertThat(context.getBean(IdempotentSweeper.class).sweep("mail", found))
                        .containsExactly(new SweepReport.Completed<>("a:17", "to ann", expected));
                assertThat(mails.send("a:17", "ann")).isEqualTo(expected);
            });
        }
    }

    @Test
    void aValueOfAnotherTypeIsNotStored() {
        runner.run(context -> {
            var mails = context.getBean(Mails.class);
            fail(() -> mails.send("17", "ann"));
            Contexts.endHolds(context);
            assertThat(context.getBean(IdempotentSweeper.class).sweep("mail", call -> Resolution.completed("sent")))
                    .singleElement()
                    .isInstanceOf(SweepReport.Failed.class);
            assertFails(Kind.ABANDONED, () -> mails.send("17", "ann"));
        });
    }

    @Test
    void aSweepFollowsTheMethodsLimitOfRepeats() {
        runner.run(context -> {
            var mails = context.getBean(Mails.class);
            var sweeper = context.getBean(IdempotentSweeper.class);
            IdempotentResolver<Void> sent = call -> Resolution.completed(null);
            fail(() -> mails.digest("17"));
            Contexts.endHolds(context);
            assertThat(sweeper.sweep("digest", sent)).containsExactly(new SweepReport.RunAgain<>("17", ""));
            Contexts.endHolds(context);
            assertThat(sweeper.sweep("digest", sent)).containsExactly(new SweepReport.Completed<>("17", "", null));
            mails.digest("17");
        });
    }

    @Test
    void aSweepLeavesADirectCallOfTheSameName() {
        runner.run(context -> {
            var executor = context.getBean(IdemExecutor.class);
            var call = Call.of("direct:17", Codec.utf8()).name("mail");
            fail(() -> executor.run(call, () -> {
                throw new IOException();
            }));
            Contexts.endHolds(context);
            assertThat(context.getBean(IdempotentSweeper.class).sweep("mail", old -> Resolution.completed(List.of())))
                    .isEmpty();
            assertFails(Kind.ABANDONED, () -> executor.run(call, () -> ""));
        });
    }

    @Test
    void theResolverGetsTheTraceOfTheAbandonedCall() {
        String traceId = "4bf92f3577b34da6a3ce929d0e0e4736";
        runner.withBean(ObservationRegistry.class, ObservationRegistry::create).run(context -> {
            try (var _ = MDC.putCloseable("traceId", traceId)) {
                fail(() -> context.getBean(Mails.class).send("17", "ann"));
            }
            Contexts.endHolds(context);
            IdempotentResolver<List<Receipt>> traced =
                    call -> Resolution.completed(List.of(new Receipt(call.traceId())));
            assertThat(context.getBean(IdempotentSweeper.class).sweep("mail", traced))
                    .containsExactly(new SweepReport.Completed<>("17", "to ann", List.of(new Receipt(traceId))));
        });
    }

    @Test
    void onlyTheMethodOfAServiceCanBeSwept() {
        runner.withUserConfiguration(ControllersTest.Api.class).run(context -> {
            var sweeper = context.getBean(IdempotentSweeper.class);
            for (String name : List.of("mails", "pay")) {
                assertFails(Kind.INVALID, () -> sweeper.sweep(name, call -> Resolution.unknown()));
            }
        });
    }
}

package io.idemd;

import static org.assertj.core.api.Assertions.assertThat;

import io.idemd.testing.Idemd;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CyclicBarrier;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import javax.tools.ToolProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Runs programs in new JVMs, without the optional OpenTelemetry. */
class ProgramTest {
    private static final String SNIPPETS = """
            import io.idemd.*; import io.lettuce.core.SslOptions;
            import java.io.*; import java.time.*; import java.util.*;
            record Order(String id, String cardToken, long cents, Instant createdAt) {}
            class CardDeclinedException extends Exception {}
            class PayoutDeclinedException extends Exception {}
            record Sms(String id, String to, String text, Instant createdAt) {}
            class RateLimitedException extends IOException {}
            interface Queue {
                void ack(Object job, String value);
                void postpone(Object job);
                void retryLater(Object job, Exception e);
                void deadLetter(Object job, Exception e);
                void enqueue(String id);
            }
            interface Provider {
                String send(String to, String text, Duration timeout) throws IOException;
                Optional<String> find(String to, String text, Instant since) throws IOException;
            }
            interface Bank {
                String charge(String card, long cents, String reference, Duration timeout) throws CardDeclinedException, IOException;
                String payOut(String payee, Order order, String reference, Duration timeout) throws PayoutDeclinedException;
                Optional<String> findCharge(String reference) throws IOException;
                Optional<String> findPayout(String reference);
                static void use(Bank bank, Store store, IdemExecutor once, Queue queue, Order order) {
                    %s
                }
            }
            """;

    @TempDir
    Path directory;

    /** Returns the output of a command, which must succeed. */
    static String run(Path directory, String... command) throws Exception {
        Path out = directory.resolve("stdout");
        Path err = directory.resolve("stderr");
        Process process = new ProcessBuilder(command)
                .redirectOutput(out.toFile())
                .redirectError(err.toFile())
                .start();
        try {
            assertThat(process.waitFor()).as(Files.readString(err)).isZero();
            return Files.readString(out);
        } finally {
            process.destroyForcibly();
        }
    }

    private String java(String... arguments) throws Exception {
        String home = System.getProperty("java.home");
        String path =
                directory + ":target/classes:target/test-classes:" + Files.readString(Path.of("target/classpath"));
        var start = Stream.of(home + "/bin/java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", path);
        return run(directory, Stream.concat(start, Stream.of(arguments)).toArray(String[]::new));
    }

    private static List<String> blocks(String language) throws IOException {
        return Pattern.compile("(?s)```" + language + "\n(.*?)```")
                .matcher(Files.readString(Path.of("../README.md")))
                .results()
                .map(block -> block.group(1))
                .toList();
    }

    @Test
    void theReadmeCompilesAndItsProgramChargesOnce() throws Exception {
        try (Idemd server = Idemd.server()) {
            List<String> code = blocks("java");
            String patientUrl = server.urls().get(0) + "\").timeout(java.time.Duration.ofMinutes(2))";
            Path program = Files.writeString(
                    directory.resolve("Charge.java"), code.get(0).replace("redis://127.0.0.1:7379\")", patientUrl));
            // The conformance suite runs the workers.
            Path worker = Files.writeString(directory.resolve("Worker.java"), code.get(1));
            Path sms = Files.writeString(directory.resolve("SmsWorker.java"), code.get(2));
            Path rest = Files.writeString(
                    directory.resolve("Bank.java"), SNIPPETS.formatted(String.join("", code.subList(3, code.size()))));
            assertThat(ToolProvider.getSystemJavaCompiler()
                            .run(null, null, null, "-proc:none", "" + program, "" + worker, "" + sms, "" + rest))
                    .isZero();
            assertThat(java("Charge")).isEqualTo(blocks("text").get(0));
        }
    }

    @Test
    void virtualThreadsShareOneCarrier() throws Exception {
        try (Idemd server = Idemd.server()) {
            String oneCarrier = "-Djdk.virtualThreadScheduler.maxPoolSize=1";
            java(oneCarrier, OnVirtualThreads.class.getName(), server.urls().get(0));
        }
    }

    /** This program hangs if a call pins its carrier, or if the open store keeps the JVM alive. */
    static final class OnVirtualThreads {
        public static void main(String[] urls) throws Exception {
            Duration limit = Duration.ofMinutes(10);
            Store store = RedisStore.builder().urls(urls).timeout(limit).build();
            IdemExecutor once = IdemExecutor.builder(store, "p:")
                    .hold(limit)
                    .confirmFor(limit)
                    .build();
            var threads = Executors.newVirtualThreadPerTaskExecutor();
            var allInWork = new CyclicBarrier(100);
            OperationWork<String, Exception> work = op -> {
                allInWork.await();
                op.hold.lose("test");
                return "in work " + Thread.currentThread().isInterrupted();
            };
            Callable<String> caller = () -> once.runOperation(Call.of("" + UUID.randomUUID(), Codec.utf8()), work)
                    + ", after " + Thread.interrupted();
            for (Future<String> result : threads.invokeAll(Collections.nCopies(100, caller))) {
                if (!result.get().equals("in work true, after false")) {
                    throw new AssertionError("interrupted: " + result.get());
                }
            }
        }
    }
}

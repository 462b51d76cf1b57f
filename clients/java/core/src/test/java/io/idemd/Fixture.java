package io.idemd;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertThrows;

import io.idemd.IdemException.Kind;
import io.idemd.testing.Idemd;
import java.io.IOException;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;
import java.util.logging.Logger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.function.Executable;

/** A MemoryStore with faults, and executors whose timers cannot end during a test. */
abstract class Fixture {
    static final Duration LONG = Duration.ofMinutes(10);
    static final Codec<String> TEXT = Codec.utf8();

    /** Replaces the sending of a command. */
    interface Fault {
        CompletableFuture<List<Object>> send(Supplier<CompletableFuture<List<Object>>> original);
    }

    static final Fault DOWN = original -> CompletableFuture.failedFuture(StoreFailure.unsent("the test's outage"));

    final MemoryStore memory = new MemoryStore();
    /** The faults by action. */
    final Map<String, Fault> faults = new ConcurrentHashMap<>();

    /** The action of each command. */
    final Queue<String> sent = new ConcurrentLinkedQueue<>();

    final Store store = new Store() {
        @Override
        public void ping() {}

        @Override
        public void close() {}

        @Override
        CompletableFuture<List<Object>> send(List<byte[]> arguments, BooleanSupplier onSend) {
            sent.add(text(arguments.get(1)));
            return faults.getOrDefault(text(arguments.get(1)), Supplier::get)
                    .send(() -> memory.send(arguments, onSend));
        }

        @Override
        CompletableFuture<List<Object>> scan(int slot, byte[] cursor, String prefix, String name) {
            sent.add("IDEMSCAN");
            return faults.getOrDefault("IDEMSCAN", Supplier::get).send(() -> memory.scan(slot, cursor, prefix, name));
        }
    };
    final ExecutorService threads = Executors.newCachedThreadPool();
    private final List<IdemExecutor> executors = new ArrayList<>();
    final IdemExecutor once = open(options());

    @AfterEach
    void closeAll() {
        boolean wasInterrupted = Thread.interrupted();
        executors.forEach(executor -> executor.close(Duration.ZERO));
        threads.shutdownNow();
        assertThat(wasInterrupted).as("a leaked interrupt").isFalse();
    }

    final IdemExecutor.Builder options() {
        return options(store);
    }

    static IdemExecutor.Builder options(Store store) {
        return IdemExecutor.builder(store, "payments:")
                .hold(LONG)
                .confirmFor(LONG)
                .retryFor(Duration.ZERO);
    }

    final IdemExecutor open(IdemExecutor.Builder builder) {
        IdemExecutor executor = builder.build();
        executors.add(executor);
        return executor;
    }

    /** Returns the names and values of a record's fields, or nothing. */
    List<Object> inspect(String key) {
        return memory.send(Store.words("payments:" + key, "INSPECT"), () -> true)
                .join();
    }

    String state(String key) {
        List<Object> fields = inspect(key);
        return fields.isEmpty() ? "missing" : Store.text(fields.get(1));
    }

    void plant(String key) {
        memory.send(Store.words("payments:" + key, "BEGIN", "-", "other", 86_400_000, "HOLD", 1), () -> true)
                .join();
    }

    /** Gives a running call's key to another attempt, and returns a value for the work. */
    String supersede(String key) {
        memory.clear();
        plant(key);
        return "receipt";
    }

    /** Lets the call's work fail, and ends its hold. */
    void abandon(IdemExecutor executor, Call<String> call) {
        assertThrows(IOException.class, () -> executor.run(call, () -> raise(new IOException("timeout"))));
        memory.advance(LONG);
    }

    /** Returns the lines that the library logs during the action. */
    static List<String> logged(Runnable action) {
        List<String> lines = new CopyOnWriteArrayList<>();
        Logger log = Logger.getLogger("io.idemd");
        log.setFilter(line -> lines.add(line.getMessage()));
        try {
            action.run();
            return lines;
        } finally {
            log.setFilter(null);
        }
    }

    static Call<String> call(String key) {
        return Call.of(key, TEXT);
    }

    static IdemException fails(Kind kind, Executable action) {
        IdemException error = assertThrows(IdemException.class, action);
        assertThat(error.kind()).as(() -> trace(error)).isEqualTo(kind);
        return error;
    }

    static String trace(Throwable error) {
        var text = new StringWriter();
        error.printStackTrace(new PrintWriter(text));
        return text.toString();
    }

    static <T, E extends Throwable> T raise(E error) throws E {
        throw error;
    }

    static String mustNotRun() {
        throw new AssertionError("the work ran");
    }

    static String block() throws InterruptedException {
        Thread.sleep(60_000);
        return "the work got no interrupt";
    }

    static void awaitParked(Thread thread) {
        Idemd.await("the thread waits", () -> thread.getState().name().endsWith("WAITING"));
    }
}

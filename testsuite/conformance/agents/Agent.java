import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import com.fasterxml.jackson.core.JsonFactory;
import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import io.idemd.AbandonedAttempt;
import io.idemd.Call;
import io.idemd.Codec;
import io.idemd.Fingerprints;
import io.idemd.IdemException;
import io.idemd.IdemExecutor;
import io.idemd.KeyRing;
import io.idemd.NoEffectException;
import io.idemd.Operation;
import io.idemd.Outcome;
import io.idemd.RedisStore;
import io.idemd.Resolution;
import io.idemd.SweepReport;
import io.lettuce.core.SslOptions;
import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.File;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** The agent of the Java library. ../README.md describes the protocol. */
public final class Agent {
    private static final Json JSON = new Json();
    private static final Map<Object, Opened> EXECUTORS = new ConcurrentHashMap<>();
    private static final Map<Object, Agent> REQUESTS = new ConcurrentHashMap<>();

    /** All calls of an executor throw one refusal, as a mock does. */
    private record Opened(IdemExecutor executor, RefusedException refusal, Map<String, Long> counts) {}

    private static final class RefusedException extends Exception {
        RefusedException() {
            super("the provider refused");
        }
    }

    private final Fields request;
    private final BlockingQueue<Fields> instructions = new LinkedBlockingQueue<>();

    private Agent(Fields request) {
        this.request = request;
    }

    public static void main(String[] arguments) throws IOException {
        ExecutorService threads = Executors.newCachedThreadPool();
        var input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            var fields = new Fields((Map<?, ?>) JSON.decode(line.getBytes(UTF_8)));
            Agent agent = REQUESTS.get(fields.get("id"));
            if (Set.of("open", "run", "sweep", "count", "idle", "digest").contains(fields.text("do"))) {
                agent = new Agent(fields);
                REQUESTS.put(fields.get("id"), agent);
                threads.execute(agent::serve);
            } else if (agent != null) {
                agent.instructions.add(fields);
            }
        }
        System.exit(0);
    }

    private void serve() {
        try {
            switch (request.text("do")) {
                case "open" -> open(request.child("options"));
                case "run" -> run();
                case "sweep" -> {
                    opened().executor.sweep(request.text("name"), JSON, this::resolve).forEach(this::printReport);
                    print("done");
                }
                case "count" -> print("count", "value", opened().counts.getOrDefault(request.text("outcome"), 0L));
                case "idle" -> {
                    opened().executor.awaitIdle(Duration.ofDays(1));
                    print("idle");
                }
                default -> print("digest", "value", Fingerprints.digest(request.get("value")));
            }
        } catch (Exception e) {
            printError(e);
        } finally {
            REQUESTS.remove(request.get("id"));
        }
    }

    private static RedisStore store(Fields fields) {
        var store = RedisStore.builder().shards(fields.text("kind").equals("shards"));
        store.urls(((List<?>) fields.get("urls")).toArray(String[]::new));
        if (fields.text("kind").equals("cluster")) {
            store.clusterName("idem");
        }
        fields.optional("deployment").ifPresent(store::deployment);
        fields.time("timeout_ms").ifPresent(store::timeout);
        if (fields.get("tls") != null) {
            Fields tls = fields.child("tls");
            var ssl = SslOptions.builder().trustManager(new File(tls.text("ca")));
            tls.optional("cert").ifPresent(cert -> ssl.keyManager(new File(cert), new File(tls.text("key")), null));
            store.ssl(ssl.build());
        }
        return store.build();
    }

    private void open(Fields options) {
        var builder = IdemExecutor.builder(store(request.child("store")), options.text("prefix"))
                .abortOnError(options.flag("abort_on_error"))
                .repeatable(options.flag("repeatable"))
                .allowPlaintext(options.flag("allow_plaintext"));
        options.time("hold_ms").ifPresent(builder::hold);
        options.time("retention_ms").ifPresent(builder::retention);
        options.time("max_retention_ms").ifPresent(builder::maxRetention);
        options.time("retry_for_ms").ifPresent(builder::retryFor);
        options.time("wait_ms").ifPresent(builder::waitFor);
        options.time("confirm_for_ms").ifPresent(builder::confirmFor);
        options.time("renew_for_ms").ifPresent(builder::renewFor);
        options.time("repeat_for_ms").ifPresent(builder::repeatFor);
        if (options.flag("repeat_unlimited")) {
            builder.repeatFor(ChronoUnit.FOREVER.getDuration());
        }
        if (options.get("keep_unresolved") != null) {
            builder.keepUnresolved(options.flag("keep_unresolved"));
        }
        options.optional("key_file").ifPresent(file -> builder.keyRing(KeyRing.fromFile(Path.of(file))));
        Map<String, Long> counts = new ConcurrentHashMap<>();
        builder.tracer(() -> (outcome, failed) -> counts.merge(outcome, 1L, Long::sum));
        EXECUTORS.put(request.get("id"), new Opened(builder.build(), new RefusedException(), counts));
        print("opened");
    }

    private Opened opened() {
        return EXECUTORS.get(request.get("executor"));
    }

    private void run() throws Exception {
        Call<Object> call = Call.of(request.text("key"), JSON);
        call = request.optional("fingerprint").map(call::fingerprint).orElse(call);
        call = request.optional("name").map(call::name).orElse(call);
        call = request.optional("note").map(call::note).orElse(call);
        call = request.time("retention_ms").map(call::retention).orElse(call);
        call = request.time("created_at_ms").map(Instant.EPOCH::plus).map(call::createdAt).orElse(call);
        call = request.flag("resolver") ? call.resolver(this::resolve) : call;
        if (request.get("no_effect_for") != null) {
            boolean listsEverything = request.text("no_effect_for").equals("everything");
            call = call.noEffectFor(listsEverything ? Exception.class : RefusedException.class);
        }
        IdemExecutor once = opened().executor;
        boolean isOperation = request.flag("operation");
        if (request.flag("value_only")) {
            print("value", "value", isOperation ? once.runOperation(call, this::operate) : once.run(call, this::work));
            return;
        }
        Outcome<Object> outcome =
                isOperation ? once.executeOperation(call, this::operate) : once.execute(call, this::work);
        switch (outcome) {
            case Outcome.Executed(var value, var stored) -> print("executed", "value", value, "stored", stored);
            case Outcome.Replayed(var value) -> print("replayed", "value", value);
            case Outcome.Pending<Object> _ -> print("pending");
            case Outcome.Abandoned<Object> abandoned ->
                print("abandoned", "owner", abandoned.owner(), "forgotten", abandoned.forgotten());
            case Outcome.Conflict<Object> _ -> print("conflict");
        }
    }

    private Object work() throws Exception {
        print("began");
        return follow(null);
    }

    private Object operate(Operation operation) throws Exception {
        print("began", "key", operation.key(), "fence", Long.toString(operation.fence()));
        return follow(operation);
    }

    private Resolution<Object> resolve(AbandonedAttempt abandoned) throws InterruptedException, RefusedException {
        List<Object> fields = new ArrayList<>(List.of("owner", abandoned.owner(), "forgotten", abandoned.forgotten(),
                "key", abandoned.key(), "derived", abandoned.derive("bank")));
        Collections.addAll(fields, "name", abandoned.name(), "note", abandoned.note(), "trace_id", abandoned.traceId());
        abandoned.createdAt().ifPresent(time -> Collections.addAll(fields, "created_at_ms", time.toEpochMilli()));
        print("resolving", fields.toArray());
        Fields decision = instructions.take();
        return switch (decision.text("do")) {
            case "return" -> Resolution.completed(decision.get("value"));
            case "run_again" -> Resolution.runAgain();
            case "refuse" -> throw opened().refusal;
            default -> Resolution.unknown();
        };
    }

    private Object follow(Operation operation) throws Exception {
        while (true) {
            Fields next;
            try {
                next = instructions.take();
            } catch (InterruptedException e) {
                print("signalled");
                throw e;
            }
            // join ignores the interrupt.
            next.time("block_ms")
                    .ifPresent(time -> new CompletableFuture<>()
                            .completeOnTimeout(null, time.toMillis(), MILLISECONDS)
                            .join());
            switch (next.text("do")) {
                case "return" -> {
                    return next.get("value");
                }
                case "no_effect" -> throw new NoEffectException("the work had no effect");
                case "refuse" -> throw opened().refusal;
                case "nest" -> nest(next);
                case "derive" -> print("derived", "value", operation.derive(next.text("name")));
                default -> throw new IOException("the work failed");
            }
        }
    }

    private void nest(Fields instruction) throws RefusedException {
        Call<Object> call = Call.of(instruction.text("key"), JSON);
        opened().executor.run(instruction.flag("is_listed") ? call.noEffectFor(RefusedException.class) : call, () -> {
            throw opened().refusal;
        });
    }

    private void printReport(SweepReport<Object> report) {
        List<Object> fields = new ArrayList<>(List.of("key", report.key(), "note", report.note(), "outcome"));
        switch (report) {
            case SweepReport.Completed<Object> completed ->
                Collections.addAll(fields, "completed", "value", completed.value());
            case SweepReport.RunAgain<Object> _ -> fields.add("run_again");
            case SweepReport.Unknown<Object> _ -> fields.add("unknown");
            case SweepReport.Failed<Object> failed ->
                Collections.addAll(fields, "failed", "message", withCauses(failed.error()));
        }
        print("swept", fields.toArray());
    }

    private static String withCauses(Throwable error) {
        return Stream.iterate(error, Objects::nonNull, Throwable::getCause)
                .map(Throwable::toString)
                .collect(Collectors.joining(": "));
    }

    private void printError(Throwable error) {
        List<Object> fields = new ArrayList<>(List.of("message", withCauses(error)));
        Collections.addAll(fields, "retryable", IdemException.isRetryable(error), "kind");
        if (error instanceof IdemException own) {
            fields.add(own.kind().name().toLowerCase(Locale.ROOT));
            own.key().ifPresent(key -> Collections.addAll(fields, "key", key));
            own.retryAfter().ifPresent(time -> Collections.addAll(fields, "retry_after_ms", time.toMillis()));
            own.value().ifPresent(value -> Collections.addAll(fields, "value", value));
            if (own.kind() == IdemException.Kind.ABANDONED) {
                Collections.addAll(fields, "forgotten", own.forgotten());
            }
        } else {
            fields.add("work");
        }
        print("error", fields.toArray());
    }

    private void print(String event, Object... namesAndValues) {
        Map<Object, Object> fields = new HashMap<>(Map.of("id", request.get("id"), "event", event));
        for (int at = 0; at < namesAndValues.length; at += 2) {
            fields.put(namesAndValues[at], namesAndValues[at + 1]);
        }
        byte[] json = JSON.encode(fields);
        byte[] line = Arrays.copyOf(json, json.length + 1);
        line[json.length] = '\n';
        System.out.writeBytes(line);
        System.out.flush();
    }

    private record Fields(Map<?, ?> map) {
        Object get(String name) {
            return map == null ? null : map.get(name);
        }

        String text(String name) {
            return (String) get(name);
        }

        Optional<String> optional(String name) {
            return Optional.ofNullable(text(name));
        }

        Optional<Duration> time(String name) {
            return Optional.ofNullable((Number) get(name)).map(ms -> Duration.ofMillis(ms.longValue()));
        }

        boolean flag(String name) {
            return Boolean.TRUE.equals(get(name));
        }

        Fields child(String name) {
            return new Fields((Map<?, ?>) get(name));
        }
    }

    /** Converts maps, lists and scalars. Jackson's ObjectMapper would slow the start of each agent. */
    private static final class Json implements Codec<Object> {
        private final JsonFactory factory = new JsonFactory();

        @Override
        public byte[] encode(Object value) {
            var bytes = new ByteArrayOutputStream();
            try (JsonGenerator json = factory.createGenerator(bytes)) {
                write(json, value);
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
            return bytes.toByteArray();
        }

        @Override
        public Object decode(byte[] bytes) throws IOException {
            try (JsonParser json = factory.createParser(bytes)) {
                return read(json, json.nextToken());
            }
        }

        private static void write(JsonGenerator json, Object value) throws IOException {
            if (value instanceof Map<?, ?> map) {
                json.writeStartObject();
                for (var field : map.entrySet()) {
                    json.writeFieldName((String) field.getKey());
                    write(json, field.getValue());
                }
                json.writeEndObject();
            } else if (value instanceof List<?> list) {
                json.writeStartArray();
                for (Object item : list) {
                    write(json, item);
                }
                json.writeEndArray();
            } else {
                json.writeObject(value);
            }
        }

        private static Object read(JsonParser json, JsonToken token) throws IOException {
            return switch (token) {
                case START_OBJECT -> {
                    Map<String, Object> map = new LinkedHashMap<>();
                    for (String name; (name = json.nextFieldName()) != null; ) {
                        map.put(name, read(json, json.nextToken()));
                    }
                    yield map;
                }
                case START_ARRAY -> {
                    List<Object> list = new ArrayList<>();
                    while (json.nextToken() != JsonToken.END_ARRAY) {
                        list.add(read(json, json.currentToken()));
                    }
                    yield list;
                }
                case VALUE_NULL -> null;
                case VALUE_STRING -> json.getText();
                case VALUE_TRUE, VALUE_FALSE -> json.getBooleanValue();
                default -> json.getNumberValue();
            };
        }
    }
}

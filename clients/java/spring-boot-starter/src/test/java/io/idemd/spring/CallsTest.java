package io.idemd.spring;

import static io.idemd.spring.Contexts.assertFails;
import static io.idemd.spring.Contexts.assertStartFails;
import static io.idemd.spring.Contexts.runner;
import static io.idemd.spring.Contexts.trace;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.catchThrowable;

import io.idemd.Call;
import io.idemd.Codec;
import io.idemd.IdemException.Kind;
import io.idemd.IdemExecutor;
import io.idemd.MemoryStore;
import io.idemd.Resolution;
import io.micrometer.observation.Observation;
import io.micrometer.observation.ObservationRegistry;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.math.BigDecimal;
import java.net.ConnectException;
import java.net.SocketException;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDateTime;
import java.time.OffsetDateTime;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Date;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.Test;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.web.client.ResourceAccessException;

class CallsTest {
    record Order(String id, String card, BigDecimal amount) {}

    record Receipt(int run, OffsetDateTime time) {}

    static class Payments {
        int runs;

        @Idempotent(
                name = "charge",
                key = "#order.id",
                fingerprint = {"#order.card", "#order.amount"})
        public int charge(Order order) {
            return ++runs;
        }

        @Idempotent(
                name = "refund",
                key = "#p0.id",
                fingerprint = {})
        public int refund(Order order) {
            return ++runs;
        }

        @Idempotent(name = "joined", key = "#tenant + ':' + #id")
        public int joined(String tenant, Object id) {
            return ++runs;
        }

        @Idempotent(name = "dashed", key = "#tenant + '-' + #id + '--' + #part")
        public int dashed(String tenant, String id, String part) {
            return ++runs;
        }

        @Idempotent(
                name = "work",
                key = "#id",
                fingerprint = {},
                resolver = "lookup",
                noEffectFor = SocketException.class)
        public String work(String id, Callable<String> work) throws Exception {
            return work.call();
        }

        @Idempotent(
                name = "repeat",
                key = "#id",
                fingerprint = {},
                repeatable = true,
                keepUnresolved = "true",
                noEffectFor = SocketException.class)
        public String repeat(String id, Callable<String> work) throws Exception {
            return work.call();
        }

        @Idempotent(
                name = "brief",
                key = "#id",
                fingerprint = {},
                hold = "3s")
        public String brief(String id, Callable<String> work) throws Exception {
            return work.call();
        }

        @Idempotent(
                name = "slow",
                key = "#id",
                hold = "${slow.hold:1h}",
                retention = "3h",
                keepUnresolved = "${slow.keep:false}")
        public void slow(long id) throws IOException {
            throw new IOException();
        }
    }

    private static final Order ORDER = new Order("1", "visa", new BigDecimal("1.5"));
    private static final Callable<String> TIMEOUT = () -> {
        throw new IOException("timeout");
    };

    private final ApplicationContextRunner runner = runner(Payments.class)
            .withBean(
                    "lookup", IdempotentResolver.class, () -> (IdempotentResolver<String>) call -> switch (call.key()) {
                        case "lost" -> Resolution.runAgain();
                        case "dated" ->
                            Resolution.completed(call.createdAt().orElseThrow().toString());
                        case "derived" -> Resolution.completed(call.derive("bank"));
                        default ->
                            Resolution.completed(
                                    call.key() + "/" + call.arguments().get(0));
                    });

    @Test
    void aRepeatReplaysAndARefundDoesNot() {
        runner.run(context -> {
            var payments = context.getBean(Payments.class);
            assertThat(payments.charge(ORDER)).isEqualTo(1);
            assertThat(payments.charge(new Order("1", "visa", new BigDecimal("1.50"))))
                    .isEqualTo(1);
            assertFails(Kind.CONFLICT, () -> payments.charge(new Order("1", "visa", new BigDecimal("1e999999999"))));
            assertFails(Kind.CONFLICT, () -> payments.charge(new Order("1", null, ORDER.amount())));
            assertThat(payments.refund(ORDER)).isEqualTo(2);
        });
    }

    // Different calls share a key: https://github.com/spring-projects/spring-framework/issues/13534
    @Test
    void differentOperationsNeverShareAKey() {
        runner.run(context -> {
            var payments = context.getBean(Payments.class);
            assertFails(Kind.INVALID, () -> payments.refund(null));
            assertFails(Kind.INVALID, () -> payments.refund(new Order(null, null, null)));
            assertFails(Kind.INVALID, () -> payments.joined("a", null));
            assertFails(Kind.INVALID, () -> payments.joined("a", ""));
            assertFails(Kind.INVALID, () -> payments.joined("a", ORDER));
            assertThat(payments.joined("a:b", "c")).isEqualTo(1);
            assertThat(payments.joined("a", "b:c")).isEqualTo(2);
            assertThat(payments.joined("a\\", "b:c")).isEqualTo(3);
        });
    }

    @Test
    void noValueCanImitateASeparator() {
        List<String> values = List.of("a", "-", "a-", "-a", "a-a", "a--a", "\\", "a\\", "\\-");
        runner.run(context -> {
            var payments = context.getBean(Payments.class);
            int runs = 0;
            for (String tenant : values) {
                for (String id : values) {
                    for (String part : values) {
                        assertThat(payments.dashed(tenant, id, part)).isEqualTo(++runs);
                    }
                }
            }
        });
    }

    enum Mail {
        WELCOME;

        @Override
        public String toString() {
            return "Welcome mail";
        }
    }

    @Test
    void equalValuesShareAKeyWhateverTheirText() {
        runner.run(context -> {
            var payments = context.getBean(Payments.class);
            assertThat(payments.joined("17", Mail.WELCOME)).isEqualTo(payments.joined("17", "WELCOME"));
            assertThat(payments.joined("17", new BigDecimal("20.0"))).isEqualTo(payments.joined("17", 20));
        });
    }

    @Test
    void aFailedCallStaysPendingUntilTheResolverDecides() {
        runner.run(context -> {
            var payments = context.getBean(Payments.class);
            for (String id : List.of("done", "lost")) {
                assertThatThrownBy(() -> payments.work(id, TIMEOUT)).isInstanceOf(IOException.class);
                assertFails(Kind.PENDING, () -> payments.work(id, () -> "again"));
            }
            Contexts.endHolds(context);
            assertThat(payments.work("done", () -> "again")).isEqualTo("done/done");
            assertThat(payments.work("lost", () -> "again")).isEqualTo("again");
        });
    }

    @Test
    void aListedExceptionFreesTheKeyAndPropagatesUnchanged() {
        runner.run(context -> {
            var payments = context.getBean(Payments.class);
            var refused = new ConnectException();
            for (Exception error :
                    List.of(refused, new UncheckedIOException(refused), new ResourceAccessException("", refused))) {
                assertThatThrownBy(() -> payments.work("1", () -> {
                            throw error;
                        }))
                        .isSameAs(error)
                        .matches(IdempotentMethods::isFailureOfWork);
            }
            assertThatThrownBy(() -> payments.work("1", () -> {
                        throw new IllegalStateException(refused);
                    }))
                    .isInstanceOf(IllegalStateException.class);
            assertFails(Kind.PENDING, () -> payments.work("1", () -> "again"));
        });
    }

    @Test
    void aListedExceptionOfARepeatOrOfANestedMethodFreesNothing() {
        Callable<String> refusal = () -> {
            throw new ConnectException();
        };
        runner.run(context -> {
            var payments = context.getBean(Payments.class);
            assertThatThrownBy(() -> payments.work("outer", () -> payments.work("inner", refusal)))
                    .isInstanceOf(ConnectException.class);
            assertFails(Kind.PENDING, () -> payments.work("outer", () -> "again"));
            assertThat(payments.work("inner", () -> "again")).isEqualTo("again");

            assertThatThrownBy(() -> payments.repeat("1", TIMEOUT)).isInstanceOf(IOException.class);
            Contexts.endHolds(context);
            assertFails(Kind.NO_EFFECT, () -> payments.repeat("1", refusal));
            assertFails(Kind.PENDING, () -> payments.repeat("1", () -> "again"));
        });
    }

    @Test
    void theResolverGetsTheTimeOfTheFirstAttempt() {
        runner.run(context -> {
            var payments = context.getBean(Payments.class);
            assertThatThrownBy(() -> payments.work("dated", TIMEOUT)).isInstanceOf(IOException.class);
            Contexts.endHolds(context);
            assertThat(Instant.parse(payments.work("dated", TIMEOUT))).isBeforeOrEqualTo(Instant.now());
        });
    }

    @Test
    void aMethodOutlastsItsHoldByDefault() {
        runner.run(context -> {
            // Without renewal, the end of the hold would interrupt this sleep.
            String result = context.getBean(Payments.class).brief("1", () -> {
                Thread.sleep(3500);
                return "done";
            });
            assertThat(result).isEqualTo("done");
        });
    }

    @Test
    void theMethodAndItsResolverDeriveTheIdOfTheOperation() {
        runner.run(context -> {
            var payments = context.getBean(Payments.class);
            var derived = new ArrayList<String>();
            assertThatThrownBy(() -> payments.work("derived", () -> {
                        payments.refund(ORDER);
                        derived.add(Idempotency.derive("bank"));
                        return TIMEOUT.call();
                    }))
                    .isInstanceOf(IOException.class);
            Contexts.endHolds(context);
            derived.add(payments.work("derived", TIMEOUT));
            try (var store = new MemoryStore();
                    var other = IdemExecutor.builder(store, "test:work:").build()) {
                String expected = other.runOperation(Call.of("derived", Codec.utf8()), op -> op.derive("bank"));
                assertThat(derived).containsExactly(expected, expected);
            }
            assertThatThrownBy(() -> Idempotency.derive("bank")).isInstanceOf(IllegalStateException.class);
        });
    }

    @Test
    void theAnnotationOverridesTheTimes() {
        runner.run(context -> {
            var payments = context.getBean(Payments.class);
            assertThatThrownBy(() -> payments.slow(1)).isInstanceOf(IOException.class);
            Contexts.endHolds(context);
            assertFails(Kind.PENDING, () -> payments.slow(1));
            context.getBean(MemoryStore.class).advance(Duration.ofHours(1));
            assertFails(Kind.ABANDONED, () -> payments.slow(1));
            context.getBean(MemoryStore.class).advance(Duration.ofHours(3));
            assertThatThrownBy(() -> payments.slow(1)).isInstanceOf(IOException.class);
        });
        assertStartFails(runner.withPropertyValues("slow.hold=4h"), "Payments.slow. hold");
        assertStartFails(runner.withPropertyValues("slow.hold=60"), "hold needs a unit");
        assertStartFails(runner.withPropertyValues("slow.hold=long"), "hold must be a duration");
        assertStartFails(runner.withPropertyValues("slow.keep=yes"), "keepUnresolved must be true or false");
    }

    @Test
    void anObservationHasOnlyTheNameAndTheOutcome() {
        var seen = new ArrayList<Observation.Context>();
        var registry = ObservationRegistry.create();
        registry.observationConfig().observationHandler(seen::add);
        runner.withBean(ObservationRegistry.class, () -> registry).run(context -> {
            var payments = context.getBean(Payments.class);
            assertThat(payments.work(
                            "secret",
                            () -> registry.getCurrentObservation().getContext().getName()))
                    .isEqualTo("idem_execute_once");
            payments.work("secret", TIMEOUT);
            assertThatThrownBy(() -> payments.work("2", TIMEOUT)).isInstanceOf(IOException.class);
        });
        assertThat(seen)
                .map(call -> call.getLowCardinalityKeyValue("outcome").getValue())
                .containsExactly("executed", "replayed", "work");
        assertThat(seen)
                .map(call -> call.getLowCardinalityKeyValue("name").getValue())
                .containsOnly("work");
        assertThat(seen.toString()).doesNotContain("secret", "timeout");
        assertThat(registry.getCurrentObservation()).isNull();
    }

    static class Keys {
        @Idempotent(
                name = "plain",
                key = "#id",
                fingerprint = {})
        public int plain(Object id, int run) {
            return run;
        }

        @Idempotent(
                name = "hex",
                key = "T(java.util.HexFormat).of().formatHex(#id)",
                fingerprint = {})
        public int hex(Object id, int run) {
            return run;
        }

        @Idempotent(
                name = "parsed",
                key = "T(Long).parseLong(#id)",
                fingerprint = {})
        public int parsed(Object id, int run) {
            return run;
        }

        @Idempotent(
                name = "found",
                key = "@ids.apply(#id)",
                fingerprint = {})
        public int found(Object id, int run) {
            return run;
        }
    }

    @Test
    void anExpressionYieldsAStableValueOrFailsWithoutThePayload() {
        var down = new IllegalStateException();
        runner(Keys.class)
                .withBean("ids", UnaryOperator.class, () -> id -> {
                    throw down;
                })
                .run(context -> {
                    var keys = context.getBean(Keys.class);
                    for (Object id : List.of(UUID.randomUUID(), Kind.STORE)) {
                        assertThat(keys.plain(id, 1)).isEqualTo(keys.plain(id.toString(), 2));
                    }
                    assertThat(keys.hex(new byte[1], 1)).isEqualTo(keys.hex(new byte[1], 2));
                    assertFails(Kind.INVALID, () -> keys.plain(new byte[1], 1));
                    assertFails(Kind.INVALID, () -> keys.parsed("secret", 1));
                    assertThat(trace(catchThrowable(() -> keys.parsed("secret", 1))))
                            .doesNotContain("secret");
                    assertThatThrownBy(() -> keys.found("1", 1))
                            .isSameAs(down)
                            .matches(IdempotentMethods::isFailureOfWork);
                });
    }

    @Test
    void anAbandonedRecordOutlivesItsRetentionUnlessThePropertyIsOff() {
        Map.of("idemd.retention=1d", "kept/kept", "idemd.keep-unresolved=false", "again")
                .forEach((property, expected) -> runner.withPropertyValues(property)
                        .run(context -> {
                            var payments = context.getBean(Payments.class);
                            assertThatThrownBy(() -> payments.work("kept", TIMEOUT))
                                    .matches(IdempotentMethods::isFailureOfWork);
                            context.getBean(MemoryStore.class).advance(Duration.ofDays(30));
                            assertThat(payments.work("kept", () -> "again")).isEqualTo(expected);
                        }));
    }

    static class Dated {
        @Idempotent(
                name = "dated",
                key = "#id",
                fingerprint = {},
                createdAt = "#time")
        public String run(UUID id, Object time) {
            return "ran";
        }
    }

    private static List<Object> inEachType(Instant time) {
        var zone = ZoneOffset.ofHours(9);
        long unixMs = time.toEpochMilli();
        return List.of(
                time, time.atOffset(zone), time.atZone(zone), new Date(unixMs), new java.sql.Date(unixMs), unixMs);
    }

    @Test
    void createdAtTakesEachTypeOfInstant() {
        runner(Dated.class).run(context -> {
            var dated = context.getBean(Dated.class);
            // Nine tenths of the retention are 21.6 hours.
            for (Object time : inEachType(Instant.now().minus(Duration.ofHours(21)))) {
                assertThat(dated.run(UUID.randomUUID(), time)).isEqualTo("ran");
            }
            for (Object time : inEachType(Instant.now().minus(Duration.ofHours(22)))) {
                assertFails(Kind.ABANDONED, () -> dated.run(UUID.randomUUID(), time));
            }
            for (Object time : Arrays.asList(null, LocalDateTime.now(), 1_700_000_000, "2026-01-02", Long.MAX_VALUE)) {
                assertFails(Kind.INVALID, () -> dated.run(UUID.randomUUID(), time));
            }
        });
        assertStartFails(
                runner(Dated.class).withPropertyValues("idemd.keep-unresolved=false"),
                "createdAt needs the option keepUnresolved");
    }

    static class Echo<T> {
        @Idempotent(
                name = "one",
                key = "#id",
                fingerprint = {})
        public T one(int id, T value) {
            return value;
        }

        @Idempotent(
                name = "nested",
                key = "#id",
                fingerprint = {})
        public Map<Long, List<T>> nested(int id, T value) {
            return Map.of(1L, List.of(value));
        }

        @Idempotent(
                name = "wildcard",
                key = "#id",
                fingerprint = {})
        public List<? extends T> wildcard(int id, T value) {
            return List.of(value);
        }

        @Idempotent(
                name = "optional",
                key = "#id",
                fingerprint = {})
        public Optional<T> optional(int id, T value) {
            return Optional.ofNullable(value);
        }

        @Idempotent(
                name = "nothing",
                key = "#id",
                fingerprint = {})
        public void nothing(int id, Runnable work) {
            work.run();
        }
    }

    static class Receipts extends Echo<Receipt> {}

    // A skipped call has no result: https://github.com/lukas-krecan/ShedLock/issues/200
    @Test
    void aReplayKeepsTheGenericType() {
        runner(Receipts.class).run(context -> {
            var echo = context.getBean(Receipts.class);
            var receipt = new Receipt(1, OffsetDateTime.parse("2026-01-02T03:04:05.678+09:00"));
            var runs = new AtomicInteger();
            for (Receipt given : Arrays.asList(receipt, null)) {
                assertThat(echo.one(1, given)).isEqualTo(receipt);
                assertThat(echo.nested(1, given)).isEqualTo(Map.of(1L, List.of(receipt)));
                assertThat(echo.wildcard(1, given)).isEqualTo(List.of(receipt));
                assertThat(echo.optional(1, given)).contains(receipt);
                assertThat(echo.optional(2, null)).isEmpty();
                assertThat(echo.one(2, null)).isNull();
                echo.nothing(1, runs::incrementAndGet);
            }
            assertThat(runs).hasValue(1);
        });
    }

    @Test
    void aResultOfAnotherReleaseReplaysOrFailsWithoutBeingQuoted() {
        runner(Receipts.class).run(context -> {
            var executor = context.getBean(IdemExecutor.class);
            executor.run(Call.of("one:1", Codec.utf8()), () -> "{\"run\":7,\"time\":null,\"removed\":1}");
            executor.run(Call.of("one:2", Codec.utf8()), () -> "{\"run\":\"secret\"}");
            var echo = context.getBean(Receipts.class);
            assertThat(echo.one(1, null).run()).isEqualTo(7);
            assertThat(trace(catchThrowable(() -> echo.one(2, null))))
                    .contains("decoded")
                    .doesNotContain("secret");
        });
    }
}

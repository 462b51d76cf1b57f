package io.idemd.spring;

import static io.idemd.spring.Contexts.assertFails;
import static io.idemd.spring.Contexts.runner;
import static io.idemd.spring.Contexts.trace;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.catchThrowable;

import com.fasterxml.jackson.annotation.JsonAlias;
import com.fasterxml.jackson.annotation.JsonCreator;
import com.fasterxml.jackson.annotation.JsonIgnore;
import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.fasterxml.jackson.annotation.JsonInclude;
import com.fasterxml.jackson.annotation.JsonProperty;
import com.fasterxml.jackson.annotation.JsonSubTypes;
import com.fasterxml.jackson.annotation.JsonTypeInfo;
import com.fasterxml.jackson.annotation.JsonValue;
import com.fasterxml.jackson.databind.ObjectMapper;
import io.idemd.IdemException;
import io.idemd.IdemException.Kind;
import java.lang.reflect.Method;
import java.math.BigDecimal;
import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.time.ZonedDateTime;
import java.util.Comparator;
import java.util.Currency;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.UUID;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.beans.factory.support.StaticListableBeanFactory;
import org.springframework.http.ProblemDetail;

/** The starter stores a result only if its replay is the same. */
class ResultsTest {
    static class Result {
        private String hidden;

        @JsonProperty(access = JsonProperty.Access.READ_ONLY)
        public String getId() {
            return hidden;
        }
    }

    static class Declined extends Result {}

    static class Picky {
        public String getId() {
            return "secret";
        }

        public void setId(String id) {
            throw new IllegalArgumentException(id);
        }
    }

    @JsonTypeInfo(use = JsonTypeInfo.Id.NAME)
    @JsonSubTypes(@JsonSubTypes.Type(Card.class))
    interface Means {}

    record Card(String number) implements Means {}

    record Id(@JsonValue UUID value) {}

    record Usual(
            Id id,
            Set<String> tags,
            List<Means> means,
            Instant time,
            ZonedDateTime local,
            Currency currency,
            byte[] bytes,
            ProblemDetail problem,
            Usual earlier) {
        public int getTagCount() {
            return tags.size();
        }
    }

    static class Echo {
        @Idempotent(
                name = "map",
                key = "#id",
                fingerprint = {})
        public Map<String, Object> map(int id, Map<String, Object> value) {
            return value;
        }

        @Idempotent(
                name = "result",
                key = "#id",
                fingerprint = {})
        public Result result(int id, Result value) {
            return value;
        }

        @Idempotent(
                name = "picky",
                key = "#id",
                fingerprint = {})
        public Picky picky(int id, Picky value) {
            return value;
        }
    }

    static class Usuals extends CallsTest.Echo<Usual> {}

    private static void assertUnstorable(String text, Executable call) {
        assertThat(trace(catchThrowable(call::execute)))
                .contains("cannot be stored", text)
                .doesNotContain("secret");
        assertFails(Kind.PENDING, call);
    }

    @Test
    void aResultThatAReplayWouldChangeIsUnstorable() {
        for (var runner : List.of(
                runner(Echo.class), runner(Echo.class).withBean(ObjectMapper.class, () -> new ObjectMapper()))) {
            runner.run(context -> {
                var echo = context.getBean(Echo.class);
                assertUnstorable("$Card", () -> echo.map(1, Map.of("secret", List.of(new Card("secret")))));
                assertUnstorable(
                        "other values", () -> echo.map(2, Map.of("sum", new BigDecimal("0.12345678901234567891"))));
                assertUnstorable("$Declined", () -> echo.result(1, new Declined()));
                var result = new Result();
                result.hidden = "secret";
                assertUnstorable("$Result would have other values", () -> echo.result(2, result));
                assertUnstorable("cannot restore", () -> echo.picky(1, new Picky()));
            });
        }
    }

    sealed interface Payment {}

    record Paid(String receipt) implements Payment {}

    abstract static class Base {}

    static class WithoutCreator {
        public final int cents;

        WithoutCreator(int cents, int unused) {
            this.cents = cents;
        }

        WithoutCreator(int cents, String unused) {
            this.cents = cents;
        }
    }

    record Holder<T>(Holder<T> earlier, T value) {}

    interface Unreadable {
        Payment sealed();

        Base abstractClass();

        WithoutCreator withoutCreator();

        Optional<Payment> optional();

        Map<String, List<Payment[]>> elements();

        Holder<Holder<Payment>> field();

        Map<Paid[], String> keys();
    }

    @JsonTypeInfo(use = JsonTypeInfo.Id.NAME)
    @JsonSubTypes(@JsonSubTypes.Type(Sent.class))
    sealed interface Delivery {}

    record Sent(String id) implements Delivery {}

    record TypedByField(
            @JsonTypeInfo(use = JsonTypeInfo.Id.CLASS) Payment one,
            @JsonTypeInfo(use = JsonTypeInfo.Id.CLASS) List<Payment> many) {}

    record NotStored(
            @JsonIgnore Payment ignored,

            @JsonProperty(access = JsonProperty.Access.WRITE_ONLY)
            Payment input) {}

    interface WithFactory {
        @JsonCreator
        static WithFactory of(String text) {
            return null;
        }
    }

    interface Readable {
        Delivery sealed();

        Holder<Map<String, List<Delivery>>> elements();

        TypedByField typedByField();

        NotStored notStored();

        WithFactory withFactory();

        Holder<Number> number();

        Id delegating();
    }

    private static List<StaticListableBeanFactory> withEachJackson() {
        return List.of(
                new StaticListableBeanFactory(), new StaticListableBeanFactory(Map.of("mapper", new ObjectMapper())));
    }

    @Test
    void aTypeIsRefusedIfJacksonCannotCreateIt() {
        for (var beans : withEachJackson()) {
            for (Method method : Unreadable.class.getMethods()) {
                assertThat(catchThrowable(
                                () -> JsonCodecs.of(method.getGenericReturnType(), Object.class, Object.class, beans)))
                        .as(method.getName())
                        .hasMessageContaining("the result could not be stored");
            }
        }
    }

    @Test
    void anAbstractTypeIsAcceptedIfJacksonCanCreateItsValues() throws Exception {
        for (var beans : withEachJackson()) {
            for (Method method : Readable.class.getMethods()) {
                assertThat(catchThrowable(
                                () -> JsonCodecs.of(method.getGenericReturnType(), Object.class, Object.class, beans)))
                        .as(method.getName())
                        .isNull();
            }
            var codec = JsonCodecs.of(Delivery.class, Object.class, Object.class, beans);
            assertThat(codec.decode(codec.encode(new Sent("1")))).isEqualTo(new Sent("1"));
        }
    }

    record Charge(String id, boolean declined) {}

    @JsonIgnoreProperties(ignoreUnknown = true)
    record Tolerant(@JsonAlias("refused") boolean declined, int cents) {}

    @JsonInclude(JsonInclude.Include.NON_NULL)
    record Sparse(String note) {}

    @JsonTypeInfo(use = JsonTypeInfo.Id.NAME, property = "type")
    @JsonSubTypes({
        @JsonSubTypes.Type(value = Iban.class, name = "iban"),
        @JsonSubTypes.Type(value = Cash.class, name = "cash")
    })
    interface Source {}

    record Iban(String iban) implements Source {}

    record Cash(int coins) implements Source {}

    record Report(List<Charge> charges, Map<String, Charge> byCard, Tolerant tolerant, Sparse sparse, Sorted sources) {}

    @SuppressWarnings("serial")
    static class Sorted extends TreeSet<Source> {
        Sorted() {
            super(Comparator.comparing(Object::toString));
        }
    }

    /** The second column has the fields that the error must name. */
    @ParameterizedTest
    @CsvSource(delimiter = '|', quoteCharacter = '`', textBlock = """
            {'bills': []}                                               | bills charges
            {'charges': [{'id': 'secret', 'refused': true}]}            | refused declined
            {'byCard': {'secret': {'id': 'secret', 'refused': true}}}   | refused declined
            {'tolerant': {'declined': true, 'amount': 1}}               | amount cents
            {'sources': [{'type': 'iban', 'account': 'secret'}]}        | account iban
            {'charges': [{'id': 'added declined'}]}                     |
            {'charges': [{'id': '1', 'declined': true, 'removed': 1}]}  |
            {'byCard': {'any': null, 'a/b': {'id': '1'}}}               |
            {'tolerant': {'refused': true}}                             |
            {'tolerant': {'refused': true, 'cents': 1, 'removed': 1}}   |
            {'sparse': {'removed': 1}}                                  |
            {'sources': [{'type': 'iban', 'iban': '1'}, {'type': 'cash'}]} |
            """)
    void onlyARenamedFieldIsUndecodable(String stored, String fields) throws Exception {
        for (var beans : withEachJackson()) {
            var codec = JsonCodecs.of(Report.class, Object.class, Object.class, beans);
            byte[] json = stored.replace('\'', '"').getBytes(StandardCharsets.UTF_8);
            if (fields == null) {
                codec.decode(json);
            } else {
                assertThat(catchThrowable(() -> codec.decode(json)))
                        .isInstanceOf(IdemException.class)
                        .hasMessageContainingAll(fields.split(" "))
                        .hasMessageNotContaining("secret");
            }
        }
    }

    @Test
    void usualResultsReplay() {
        runner(Echo.class, Usuals.class).run(context -> {
            var echo = context.getBean(Echo.class);
            echo.map(1, Map.of("a", 1L, "b", new BigDecimal("1.50"), "c", Set.of(Map.of("d", true), 0.1f, "e")));
            assertThat(echo.map(1, null)).hasSize(3);
            var usual = new Usual(
                    new Id(UUID.randomUUID()),
                    new LinkedHashSet<>(List.of("b", "a")),
                    List.of(new Card("1")),
                    Instant.now(),
                    ZonedDateTime.parse("2026-01-02T03:04:05+09:00[Asia/Tokyo]"),
                    Currency.getInstance("EUR"),
                    new byte[1],
                    ProblemDetail.forStatus(402),
                    null);
            var usuals = context.getBean(Usuals.class);
            usuals.one(1, usual);
            assertThat(usuals.one(1, null).means()).isEqualTo(usual.means());
        });
    }
}

package io.idemd.spring;

import static io.idemd.IdemException.Kind.ABANDONED;
import static io.idemd.IdemException.Kind.PENDING;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.net.SocketTimeoutException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.springframework.web.client.ResourceAccessException;

/** Runs the README's payment. */
class PaymentReadmeTest {
    record Order(String id, String card, long cents, Instant createdAt) {}

    static class CardDeclinedException extends RuntimeException {
        private static final long serialVersionUID = 1;
    }

    /** Loses its first response, and deduplicates by the key. */
    static class Bank {
        final Set<String> charges = new HashSet<>();

        String charge(String key, String card, long cents) {
            if (card.equals("stolen")) {
                throw new CardDeclinedException();
            }
            if (charges.add(key)) {
                throw new ResourceAccessException("timeout", new SocketTimeoutException());
            }
            return "charge 1";
        }
    }

    static class Rows {
        final Map<String, Payment> rows = new HashMap<>();

        Optional<Payment> find(String id) {
            return Optional.ofNullable(rows.get(id));
        }

        Payment insertIfAbsent(String id, String charge) {
            return rows.computeIfAbsent(id, unused -> new Payment(charge, false));
        }
    }

    record Payment(String charge, boolean declined) {
        static final Payment DECLINED = new Payment(null, true);
    }

    static class Payments {
        private final Bank bank;
        private final Rows payments;

        Payments(Bank bank, Rows payments) {
            this.bank = bank;
            this.payments = payments;
        }

        @Idempotent(
                name = "charge",
                key = "#order.id",
                fingerprint = {"#order.card", "#order.cents"},
                createdAt = "#order.createdAt",
                repeatable = true,
                hold = "30s")
        public Payment charge(Order order) {
            String id = Idempotency.derive("payment");
            try {
                return payments.find(id)
                        .orElseGet(() -> payments.insertIfAbsent(id, bank.charge(id, order.card(), order.cents())));
            } catch (CardDeclinedException e) {
                return Payment.DECLINED;
            }
        }
    }

    @Test
    void thePaymentMeetsADeclineAndATimeout() {
        Contexts.runner(Bank.class, Rows.class, Payments.class).run(context -> {
            var payments = context.getBean(Payments.class);
            assertThat(payments.charge(new Order("1", "stolen", 500, Instant.now()))
                            .declined())
                    .isTrue();

            var order = new Order("2", "visa", 500, Instant.now());
            assertThatThrownBy(() -> payments.charge(order)).hasMessage("timeout");
            Contexts.assertFails(PENDING, () -> payments.charge(order));
            Contexts.endHolds(context);
            assertThat(payments.charge(order).charge()).isEqualTo("charge 1");
            assertThat(context.getBean(Bank.class).charges).hasSize(1);
            assertThat(context.getBean(Rows.class).rows).hasSize(1);

            var old = new Order("3", "visa", 500, Instant.now().minus(Duration.ofDays(1)));
            Contexts.assertFails(ABANDONED, () -> payments.charge(old));
        });
    }

    @Test
    void theReadmeHasTheseExamplesAndTheErrorHandlerOfTheExampleService() throws Exception {
        String source = Files.readString(Path.of("src/test/java/io/idemd/spring/PaymentReadmeTest.java"))
                + Files.readString(Path.of("../example/src/main/java/io/idemd/example/PaymentsApplication.java"));
        String readme = Files.readString(Path.of("README.md"));
        for (String start : List.of("@Idempotent(name = \"charge\"", "IdemErrorHandler")) {
            String example = readme.substring(readme.indexOf("\n" + start)).split("```")[0];
            assertThat(source.replaceAll("\\s", "")).contains(example.replaceAll("\\s", ""));
        }
    }
}

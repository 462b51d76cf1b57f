package io.idemd.spring;

import static io.idemd.IdemException.Kind.PENDING;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.idemd.Resolution;
import io.idemd.spring.PaymentReadmeTest.Payments.Payment;
import java.net.ConnectException;
import java.net.SocketTimeoutException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.Iterator;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.Test;
import org.springframework.context.annotation.Bean;
import org.springframework.web.client.ResourceAccessException;

/** Runs the README's payment. */
class PaymentReadmeTest {
    record Order(String id, String card, long cents, Instant createdAt) {}

    static class CardDeclinedException extends RuntimeException {
        private static final long serialVersionUID = 1;
    }

    static class Bank {
        private final Iterator<RuntimeException> failures = List.of(
                        new CardDeclinedException(),
                        new ResourceAccessException("refused", new ConnectException()),
                        new ResourceAccessException("timeout", new SocketTimeoutException()))
                .iterator();

        String charge(String id, String card, long cents) {
            throw failures.next();
        }

        Optional<Payment> findPayment(String id) {
            return Optional.of(new Payment("charge " + id, false));
        }
    }

    static class Payments {
        private final Bank bank;

        Payments(Bank bank) {
            this.bank = bank;
        }

        public record Payment(String chargeId, boolean declined) {}

        @Idempotent(
                name = "charge",
                key = "#order.id",
                fingerprint = {"#order.card", "#order.cents"},
                createdAt = "#order.createdAt",
                noEffectFor = ConnectException.class,
                resolver = "askBank")
        public Payment charge(Order order) {
            try {
                return new Payment(bank.charge(order.id(), order.card(), order.cents()), false);
            } catch (CardDeclinedException e) {
                return new Payment(null, true);
            }
        }
    }

    static class Application {
        @Bean
        IdempotentResolver<Payment> askBank(Bank bank) {
            return call ->
                    bank.findPayment(call.key()).map(Resolution::completed).orElse(Resolution.runAgain());
        }
    }

    @Test
    void thePaymentMeetsADeclineAnOutageAndATimeout() {
        Contexts.runner(Bank.class, Payments.class, Application.class).run(context -> {
            var payments = context.getBean(Payments.class);
            var declined = new Order("1", "visa", 500, Instant.now());
            assertThat(payments.charge(declined).declined()).isTrue();
            assertThat(payments.charge(declined).declined()).isTrue();

            var order = new Order("2", "visa", 500, Instant.now());
            assertThatThrownBy(() -> payments.charge(order)).hasMessage("refused");
            assertThatThrownBy(() -> payments.charge(order)).hasMessage("timeout");
            Contexts.assertFails(PENDING, () -> payments.charge(order));
            Contexts.endHolds(context);
            assertThat(payments.charge(order).chargeId()).isEqualTo("charge 2");

            var forgotten = new Order("3", "visa", 500, Instant.EPOCH);
            assertThat(payments.charge(forgotten).chargeId()).isEqualTo("charge 3");
        });
    }

    @Test
    void theReadmeHasTheseExamplesAndTheErrorHandlerOfTheExampleService() throws Exception {
        String source = Files.readString(Path.of("src/test/java/io/idemd/spring/PaymentReadmeTest.java"))
                + Files.readString(Path.of("../example/src/main/java/io/idemd/example/PaymentsApplication.java"));
        String readme = Files.readString(Path.of("README.md"));
        for (String start : List.of("public record Payment", "IdempotentResolver<Payment>", "IdemErrorHandler")) {
            String example = readme.substring(readme.indexOf("\n" + start)).split("```")[0];
            assertThat(source.replaceAll("\\s", "")).contains(example.replaceAll("\\s", ""));
        }
    }
}

package io.idemd.spring;

import static org.assertj.core.api.Assertions.assertThat;

import io.idemd.IdemException;
import io.idemd.IdemException.Kind;
import io.idemd.Resolution;
import io.idemd.SweepReport;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.springframework.context.annotation.Bean;
import org.springframework.web.client.ResourceAccessException;

/** Runs the README's payment. */
class PaymentReadmeTest {
    record Order(String id, String cardToken, long cents, Instant createdAt) {
        Order(String id, String cardToken, long cents) {
            this(id, cardToken, cents, Instant.now());
        }
    }

    static class CardDeclinedException extends Exception {
        private static final long serialVersionUID = 1;
    }

    /** Has no idempotency keys, and times out after it has charged the card "slow". */
    static class Bank {
        final List<String> references = new ArrayList<>();
        boolean isDown;

        String charge(String card, long cents, String reference, Duration timeout) throws CardDeclinedException {
            if (isDown) {
                throw new ResourceAccessException("no connection");
            }
            if (card.equals("stolen")) {
                throw new CardDeclinedException();
            }
            references.add(reference);
            if (card.equals("slow")) {
                throw new ResourceAccessException("timeout");
            }
            return "ch_" + reference;
        }

        Optional<String> findCharge(String reference) {
            return references.contains(reference) ? Optional.of("ch_" + reference) : Optional.empty();
        }
    }

    static class Queue {
        final List<String> answers = new ArrayList<>();

        void ack(Order order, String receipt) {
            answers.add("ack " + receipt);
        }

        void deadLetter(Order order, Exception reason) {
            answers.add("dead letter " + order.id());
        }

        void enqueue(String id) {
            answers.add("enqueue " + id);
        }

        void postpone(Order order) {
            answers.add("postpone " + order.id());
        }

        void retryLater(Order order, Exception reason) {
            answers.add("retry " + order.id());
        }
    }

    static class Payments {
        private final Bank bank;

        Payments(Bank bank) {
            this.bank = bank;
        }

        @Idempotent(
                name = "charge",
                key = "#order.id",
                fingerprint = {"#order.cardToken", "#order.cents"},
                createdAt = "#order.createdAt",
                retention = "7d",
                resolver = "askBank")
        public String charge(Order order) {
            try {
                return bank.charge(order.cardToken(), order.cents(), order.id(), Duration.ofSeconds(20));
            } catch (CardDeclinedException e) {
                return "declined"; // a final answer, which every duplicate gets too
            }
        }
    }

    static class Shop {
        @Bean
        IdempotentResolver<String> askBank(Bank bank) {
            return call -> {
                var order = (Order) call.arguments().get(0);
                return bank.findCharge(order.id()).map(Resolution::completed).orElseGet(Resolution::runAgain);
            };
        }
    }

    record Worker(Payments payments, Queue queue) {
        void handle(Order order) {
            try {
                queue.ack(order, payments.charge(order));
            } catch (RuntimeException e) {
                if (e instanceof IdemException own
                        && Set.of(Kind.PENDING, Kind.STORE, Kind.UNCONFIRMED).contains(own.kind())) {
                    queue.postpone(order); // does not count as an attempt
                } else if (IdemException.isRetryable(e)) {
                    queue.retryLater(order, e); // counts, and ends in the dead letters
                } else {
                    queue.deadLetter(order, e); // a person must look
                }
            }
        }

        void sweep(IdempotentSweeper sweeper, Bank bank) {
            sweeper.sweep(
                            "charge",
                            call -> bank.findCharge(call.key())
                                    .map(Resolution::completed)
                                    .orElseGet(Resolution::runAgain))
                    .filter(report -> report instanceof SweepReport.RunAgain)
                    .forEach(report -> queue.enqueue(report.key()));
        }
    }

    @Test
    void eachOrderEndsWithAtMostOneCharge() {
        Contexts.runner(Bank.class, Payments.class, Shop.class).run(context -> {
            var bank = context.getBean(Bank.class);
            var queue = new Queue();
            var worker = new Worker(context.getBean(Payments.class), queue);
            var slow = new Order("2", "slow", 500);
            var unsent = new Order("3", "visa", 500);

            worker.handle(new Order("1", "stolen", 500));
            worker.handle(slow);
            worker.handle(slow);
            bank.isDown = true;
            worker.handle(unsent);
            assertThat(queue.answers).containsExactly("ack declined", "retry 2", "postpone 2", "retry 3");

            queue.answers.clear();
            bank.isDown = false;
            Contexts.endHolds(context);
            worker.sweep(context.getBean(IdempotentSweeper.class), bank);
            worker.handle(slow);
            worker.handle(unsent);
            worker.handle(new Order("3", "visa", 900));
            assertThat(queue.answers).containsExactly("enqueue 3", "ack ch_2", "ack ch_3", "dead letter 3");
            assertThat(bank.references).containsExactly("2", "3");
        });
    }

    @Test
    void theReadmeHasTheseExamplesAndTheErrorHandlerOfTheExampleService() throws Exception {
        String source = Files.readString(Path.of("src/test/java/io/idemd/spring/PaymentReadmeTest.java"))
                + Files.readString(Path.of("../example/src/main/java/io/idemd/example/PaymentsApplication.java"));
        String readme = Files.readString(Path.of("README.md"));
        for (String start : List.of(
                "@Idempotent(name = \"charge\"",
                "IdempotentResolver",
                "void handle",
                "void sweep",
                "DefaultErrorHandler")) {
            String example = readme.substring(readme.indexOf("\n" + start)).split("```")[0];
            assertThat(source.replaceAll("\\s", "")).contains(example.replaceAll("\\s", ""));
        }
    }
}

package io.idemd.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.post;

import io.idemd.MemoryStore;
import jakarta.servlet.Filter;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashSet;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.WebApplicationContextRunner;
import org.springframework.context.annotation.Bean;
import org.springframework.http.HttpStatus;
import org.springframework.http.MediaType;
import org.springframework.http.ResponseEntity;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.config.annotation.web.configuration.EnableWebSecurity;
import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.security.oauth2.jwt.JwtDecoder;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.test.web.servlet.MockMvc;
import org.springframework.test.web.servlet.RequestBuilder;
import org.springframework.test.web.servlet.setup.MockMvcBuilders;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.ResourceAccessException;
import org.springframework.web.servlet.config.annotation.EnableWebMvc;

/** Runs the README's examples for controllers. */
class HttpReadmeTest {
    private static final String WAIT = "idemd.wait-for=10s";

    record Order(String cardToken, long cents) {}

    record Receipt(String charge) {}

    static class CardDeclinedException extends Exception {
        private static final long serialVersionUID = 1;
    }

    static class Bank {
        private int charges;

        String charge(String card, long cents, String reference, Duration timeout) throws CardDeclinedException {
            if (card.equals("stolen")) {
                throw new CardDeclinedException();
            }
            charges++;
            if (card.equals("slow")) {
                throw new ResourceAccessException("timeout");
            }
            return "ch_" + charges;
        }

        int charges() {
            return charges;
        }
    }

    static class Users {
        private final Set<String> suspended = new HashSet<>();

        void suspend(String name) {
            suspended.add(name);
        }
    }

    @RestController
    static class Checkout {
        private final Bank bank;

        Checkout(Bank bank) {
            this.bank = bank;
        }

        @PostMapping("/orders")
        @Idempotent(name = "order")
        public ResponseEntity<Receipt> order(@RequestBody Order order) {
            String reference = Idempotency.derive("charge");
            try {
                String charge = bank.charge(order.cardToken(), order.cents(), reference, Duration.ofSeconds(20));
                return ResponseEntity.created(URI.create("/charges/" + charge)).body(new Receipt(charge));
            } catch (CardDeclinedException e) {
                return ResponseEntity.status(HttpStatus.PAYMENT_REQUIRED).build();
            }
        }
    }

    /** A bearer token is the name of its user. */
    @EnableWebMvc
    @EnableWebSecurity
    static class Application {
        @Bean
        SecurityFilterChain security(HttpSecurity http, Users users) throws Exception {
            JwtDecoder decoder = name -> Jwt.withTokenValue(name)
                    .header("alg", "none")
                    .subject(name)
                    .claim("scope", users.suspended.contains(name) ? "viewer" : "payer")
                    .build();
            return http.authorizeHttpRequests(requests -> requests.anyRequest().hasAuthority("SCOPE_payer"))
                    .oauth2ResourceServer(server -> server.jwt(jwt -> jwt.decoder(decoder)))
                    .build();
        }
    }

    private MockMvc mvc;
    private MemoryStore store;
    private Bank bank;
    private Users users;

    void aRetryChargesOnce() throws Exception {
        IdempotencyCheck.withMockMvc(mvc, store)
                .revoking(() -> users.suspend("ann"))
                .assertIdempotent(this::order, bank::charges);
    }

    RequestBuilder order(String key) {
        return post("/orders")
                .header("Idempotency-Key", key)
                .header("Authorization", "Bearer ann")
                .contentType(MediaType.APPLICATION_JSON)
                .content("{\"cardToken\": \"visa\", \"cents\": 4200}");
    }

    @Test
    void theExamplesRun() {
        new WebApplicationContextRunner()
                .withConfiguration(AutoConfigurations.of(IdemdAutoConfiguration.class))
                .withPropertyValues("idemd.prefix=test:", WAIT)
                .withUserConfiguration(Application.class, Checkout.class, Users.class, Bank.class, MemoryStore.class)
                .run(context -> {
                    bank = context.getBean(Bank.class);
                    store = context.getBean(MemoryStore.class);
                    users = context.getBean(Users.class);
                    mvc = MockMvcBuilders.webAppContextSetup(context)
                            .addFilters(
                                    context.getBean("springSecurityFilterChain", Filter.class),
                                    context.getBean(IdempotencyFilter.class))
                            .build();
                    aRetryChargesOnce();

                    assertThat(pay("stolen")).isEqualTo(402);
                    assertThatThrownBy(() -> pay("slow")).hasRootCauseMessage("timeout");
                    store.advance(Duration.ofDays(2));
                    assertThat(pay("slow")).isEqualTo(409);
                });
    }

    private int pay(String card) throws Exception {
        var request = post("/orders")
                .header("Idempotency-Key", card)
                .header("Authorization", "Bearer bob")
                .contentType(MediaType.APPLICATION_JSON)
                .content("{\"cardToken\": \"%s\", \"cents\": 4200}".formatted(card));
        return mvc.perform(request).andReturn().getResponse().getStatus();
    }

    @Test
    void theReadmeHasTheseExamples() throws Exception {
        String source = Files.readString(Path.of("src/test/java/io/idemd/spring/HttpReadmeTest.java"));
        String readme = Files.readString(Path.of("README.md"));
        assertThat(readme).contains(WAIT);
        for (String start : new String[] {"@PostMapping", "void aRetryChargesOnce"}) {
            String example = readme.substring(readme.indexOf("\n" + start)).split("```")[0];
            assertThat(source.replaceAll("\\s", "")).contains(example.replaceAll("\\s", ""));
        }
    }
}

package io.idemd.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.post;

import io.idemd.MemoryStore;
import io.idemd.Resolution;
import jakarta.servlet.Filter;
import java.net.ConnectException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.WebApplicationContextRunner;
import org.springframework.context.annotation.Bean;
import org.springframework.http.MediaType;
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
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.servlet.config.annotation.EnableWebMvc;

/** Runs the README's examples for controllers and resolvers. */
class HttpReadmeTest {
    record Order(String card, long cents) {}

    record Receipt(long cents) {}

    static class Bank {
        private final Map<String, Receipt> receipts = new ConcurrentHashMap<>();
        private int charges;

        Receipt charge(String id, Order order) {
            charges++;
            return receipts.computeIfAbsent(id, unused -> new Receipt(order.cents()));
        }

        Optional<Receipt> findCharge(String id) {
            return Optional.ofNullable(receipts.get(id));
        }

        int charges() {
            return charges;
        }
    }

    @RestController
    static class Payments {
        private final Bank bank;

        Payments(Bank bank) {
            this.bank = bank;
        }

        @PostMapping("/payments")
        @Idempotent(
                name = "pay",
                key = "#key",
                fingerprint = {"#order.card", "#order.cents"},
                noEffectFor = ConnectException.class,
                resolver = "chargeResolver")
        public Receipt pay(
                @RequestHeader(name = "Idempotency-Key", required = false) String key, @RequestBody Order order) {
            return bank.charge(Idempotency.derive("bank"), order);
        }
    }

    /** A bearer token is the role of the user ann. */
    @EnableWebMvc
    @EnableWebSecurity
    static class Application {
        @Bean
        SecurityFilterChain security(HttpSecurity http) throws Exception {
            JwtDecoder decoder = role -> Jwt.withTokenValue(role)
                    .header("alg", "none")
                    .subject("ann")
                    .claim("scope", role)
                    .build();
            return http.authorizeHttpRequests(requests -> requests.anyRequest().hasAuthority("SCOPE_payer"))
                    .oauth2ResourceServer(server -> server.jwt(jwt -> jwt.decoder(decoder)))
                    .build();
        }

        @Bean
        IdempotentResolver<Receipt> chargeResolver(Bank bank) {
            return call -> bank.findCharge(call.derive("bank"))
                    .map(Resolution::completed)
                    .orElse(Resolution.unknown());
        }
    }

    private MockMvc mvc;
    private Bank bank;

    void aRetryChargesOnce() throws Exception {
        IdempotencyCheck.withMockMvc(mvc)
                .refusing(key -> payment(key, "viewer"))
                .assertIdempotent(key -> payment(key, "payer"), bank::charges);
    }

    RequestBuilder payment(String key, String token) {
        return post("/payments")
                .header("Idempotency-Key", key)
                .header("Authorization", "Bearer " + token)
                .contentType(MediaType.APPLICATION_JSON)
                .content("{\"card\": \"visa\", \"cents\": 4200}");
    }

    @Test
    void theExamplesRun() {
        new WebApplicationContextRunner()
                .withConfiguration(AutoConfigurations.of(IdemdAutoConfiguration.class))
                .withPropertyValues("idemd.prefix=test:")
                .withUserConfiguration(Application.class, Payments.class, Bank.class, MemoryStore.class)
                .run(context -> {
                    bank = context.getBean(Bank.class);
                    mvc = MockMvcBuilders.webAppContextSetup(context)
                            .addFilters(
                                    context.getBean("springSecurityFilterChain", Filter.class),
                                    context.getBean(IdempotencyFilter.class))
                            .build();
                    aRetryChargesOnce();
                });
    }

    @Test
    void theReadmeHasTheseExamples() throws Exception {
        String source = Files.readString(Path.of("src/test/java/io/idemd/spring/HttpReadmeTest.java"));
        String readme = Files.readString(Path.of("README.md"));
        for (String start : new String[] {"@PostMapping", "void aRetryChargesOnce", "IdempotentResolver<Receipt>"}) {
            String example = readme.substring(readme.indexOf("\n" + start)).split("```")[0];
            assertThat(source.replaceAll("\\s", "")).contains(example.replaceAll("\\s", ""));
        }
    }
}

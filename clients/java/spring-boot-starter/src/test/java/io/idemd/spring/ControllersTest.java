package io.idemd.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.post;

import com.fasterxml.jackson.databind.ObjectMapper;
import io.idemd.IdemExecutor;
import io.idemd.MemoryStore;
import io.idemd.testing.Idemd;
import java.io.IOException;
import java.net.ConnectException;
import java.net.SocketTimeoutException;
import java.nio.file.Files;
import java.security.Principal;
import java.time.Duration;
import java.util.EnumSet;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.WebApplicationContextRunner;
import org.springframework.context.annotation.Bean;
import org.springframework.http.HttpStatus;
import org.springframework.http.ResponseEntity;
import org.springframework.mock.web.MockHttpServletResponse;
import org.springframework.retry.annotation.Backoff;
import org.springframework.retry.annotation.EnableRetry;
import org.springframework.retry.annotation.Retryable;
import org.springframework.security.authentication.TestingAuthenticationToken;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.config.annotation.web.configuration.EnableWebSecurity;
import org.springframework.security.oauth2.jwt.Jwt;
import org.springframework.security.oauth2.jwt.JwtDecoder;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.security.web.authentication.preauth.PreAuthenticatedAuthenticationToken;
import org.springframework.test.web.servlet.MockMvc;
import org.springframework.test.web.servlet.setup.MockMvcBuilders;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.bind.annotation.RestControllerAdvice;
import org.springframework.web.context.WebApplicationContext;
import org.springframework.web.server.ResponseStatusException;
import org.springframework.web.servlet.config.annotation.EnableWebMvc;

/** The keys, users and options of a controller, with MockMvc. */
class ControllersTest {
    record Receipt(int run) {}

    @RestController
    static class Api {
        static int runs;

        @PostMapping("/{action}")
        @Idempotent(name = "pay", key = "#key", fingerprint = "#body")
        public List<Receipt> pay(
                @PathVariable String action,
                @RequestHeader(name = "Idempotency-Key", required = false) String key,
                @RequestBody String body) {
            runs++;
            return switch (action) {
                case "fail" -> throw new IllegalStateException();
                case "decline" -> throw new ResponseStatusException(HttpStatus.PAYMENT_REQUIRED);
                default -> List.of(new Receipt(runs));
            };
        }
    }

    @RestControllerAdvice
    static class CatchAll {
        @ExceptionHandler
        ResponseEntity<String> handle(Exception error) {
            return ResponseEntity.status(599).body(error.getMessage());
        }
    }

    /** A bearer token is an issuer, a dot and a subject. */
    @EnableWebMvc
    @EnableWebSecurity
    static class Web {
        @Bean
        SecurityFilterChain security(HttpSecurity http) throws Exception {
            JwtDecoder decoder = token -> Jwt.withTokenValue(token)
                    .header("alg", "none")
                    .issuer(token.split("\\.")[0])
                    .subject(token.split("\\.")[1])
                    .build();
            return http.csrf(csrf -> csrf.disable())
                    .oauth2ResourceServer(server -> server.jwt(jwt -> jwt.decoder(decoder)))
                    .build();
        }
    }

    private WebApplicationContext context;
    private MockMvc mvc;

    private void serve(Executable test, Class<?>... beans) {
        new WebApplicationContextRunner()
                .withConfiguration(AutoConfigurations.of(IdemdAutoConfiguration.class))
                .withPropertyValues("idemd.prefix=test:", "idemd.hold=10m")
                .withBean(MemoryStore.class, MemoryStore::new)
                .withUserConfiguration(Web.class, Api.class)
                .withUserConfiguration(beans)
                .run(started -> {
                    Api.runs = 0;
                    context = started;
                    mvc = MockMvcBuilders.webAppContextSetup(started)
                            .addFilters(
                                    started.getBean("springSecurityFilterChain", jakarta.servlet.Filter.class),
                                    started.getBean(IdempotencyFilter.class))
                            .build();
                    test.execute();
                });
    }

    private MockHttpServletResponse send(String token, String path, String body, Object... keys) throws Exception {
        var request = post(path).content(body);
        if (token != null) {
            request.header("Authorization", "Bearer " + token);
        }
        if (keys.length > 0) {
            request.header("Idempotency-Key", keys);
        }
        return mvc.perform(request).andReturn().getResponse();
    }

    private MockHttpServletResponse send(String path, String key) throws Exception {
        return send("a.ann", path, "42", key);
    }

    private static void assertProblem(MockHttpServletResponse response, int status, String text, String retryAfter)
            throws Exception {
        assertThat(response.getContentAsString()).contains(text);
        assertThat(response.getStatus()).isEqualTo(status);
        assertThat(response.getContentType()).isEqualTo("application/problem+json");
        assertThat(response.getHeader("Retry-After")).isEqualTo(retryAfter);
    }

    @Test
    void aDeclineIsStoredAlthoughMockMvcRendersNoErrorPage() {
        serve(() -> {
            assertThat(send("/decline", "k").getStatus()).isEqualTo(402);
            assertThat(send("/decline", "k").getStatus()).isEqualTo(402);
            assertThat(Api.runs).isOne();
        });
    }

    @Test
    void aRequestWithoutTheFilterFailsBeforeBegin() {
        serve(() -> {
            var request =
                    post("/pay").content("42").header("Idempotency-Key", "k").principal(() -> "ann");
            assertThatThrownBy(() ->
                            MockMvcBuilders.webAppContextSetup(context).build().perform(request))
                    .hasMessageContaining("did not pass the IdempotencyFilter");
            assertThat(sendAs(() -> "ann").getContentAsString()).isEqualTo("[{\"run\":1}]");
        });
    }

    @EnableRetry
    @RestController
    static class Retried {
        @PostMapping("/retried")
        @Retryable(backoff = @Backoff(1))
        @Idempotent(name = "retried", key = "#key", noEffectFor = ConnectException.class)
        public String pay(@RequestHeader("Idempotency-Key") String key) throws IOException {
            throw ++Api.runs == 1 ? new ConnectException() : new SocketTimeoutException("timeout");
        }
    }

    @Test
    void anOuterRetryRepeatsOnlyAnAttemptWithoutAnEffect() {
        Executable test = () -> {
            assertThat(send("/retried", "k").getContentAsString()).isEqualTo("timeout");
            assertProblem(send("/retried", "k"), 409, "problem:in-progress", "1");
            assertThat(Api.runs).isEqualTo(2);
        };
        serve(test, Retried.class, CatchAll.class);
    }

    @RestController
    static class Keeper {
        @PostMapping("/keep")
        @Idempotent(name = "keep", key = "#key", keepUnresolved = "true", createdAt = "#created")
        public String pay(@RequestHeader("Idempotency-Key") String key, @RequestParam(required = false) Long created) {
            throw new IllegalStateException();
        }
    }

    @Test
    void onlyAControllerWithTheOptionKeepsItsRecordsAndReadsTheirAge() {
        Executable test = () -> {
            long nowMs = System.currentTimeMillis();
            assertThat(send("/fail", "k").getStatus()).isEqualTo(599);
            assertThat(send("/keep?created=" + nowMs, "k").getStatus()).isEqualTo(599);
            context.getBean(MemoryStore.class).advance(Duration.ofDays(2));
            assertThat(send("/fail", "k").getStatus()).isEqualTo(599);
            assertProblem(send("/keep?created=" + nowMs, "k"), 409, "did not finish", null);

            assertProblem(send("/keep?created=1", "old"), 409, "forgotten", null);
            for (String path : List.of("/keep", "/keep?created=-1", "/keep?created=" + 2 * nowMs)) {
                assertProblem(send(path, "new"), 400, "problem:missing-or-invalid", null);
            }
        };
        serve(test, Keeper.class, CatchAll.class);
    }

    @Test
    void aUserNeverGetsTheResultOfAnother() {
        serve(() -> {
            assertThat(send("a.ann", "/pay", "42", "k").getContentAsString()).isEqualTo("[{\"run\":1}]");
            assertThat(send("a.bob", "/pay", "42", "k").getContentAsString()).isEqualTo("[{\"run\":2}]");
            assertThat(send("b.ann", "/pay", "42", "k").getContentAsString()).isEqualTo("[{\"run\":3}]");
            assertProblem(send(null, "/pay", "42", "k"), 401, "no authenticated subject", null);

            assertThat(sendAs(new TestingAuthenticationToken("ann", "")).getContentAsString())
                    .isEqualTo("[{\"run\":4}]");
            assertProblem(sendAs(new PreAuthenticatedAuthenticationToken("ann", "")), 409, "reused", null);
            assertThatThrownBy(() -> sendAs(new TestingAuthenticationToken(new Object(), "")))
                    .hasMessageContaining("no stable name");
        });
    }

    private MockHttpServletResponse sendAs(Principal user) throws Exception {
        var request = post("/pay").content("42").header("Idempotency-Key", "k").principal(user);
        return MockMvcBuilders.webAppContextSetup(context)
                .addFilters(context.getBean(IdempotencyFilter.class))
                .build()
                .perform(request)
                .andReturn()
                .getResponse();
    }

    @Test
    void errorsBecomeProblemDocumentsDespiteACatchAll() {
        String detail = "The first request is still running or has failed. Retry later with the same key and request.";
        String pending = """
        {"type":"urn:idem:http:problem:in-progress","title":"A request with this Idempotency-Key is in progress",\
        "status":409,"detail":"%s","error":{"type":"idempotency_error","message":"%<s"}}""".formatted(detail);
        Executable test = () -> {
            assertThat(send("/fail", "k").getStatus()).isEqualTo(599);
            assertProblem(send("/fail", "k"), 409, pending, "1");
            assertProblem(send("/pay", "k"), 409, "problem:reused", null);
            assertProblem(send("/fail?dry=1", "k"), 409, "problem:reused", null);
            assertProblem(send("http://other-host/fail", "k"), 409, "problem:in-progress", "1");
            var form = post("/fail")
                    .content("42")
                    .param("cents", "1")
                    .header("Authorization", "Bearer a.ann")
                    .header("Idempotency-Key", "k");
            assertProblem(mvc.perform(form).andReturn().getResponse(), 409, "problem:reused", null);
            Contexts.endHolds(context);
            assertProblem(send("/fail", "k"), 409, "problem:abandoned", null);
            assertProblem(send("a.ann", "/pay", "42", "k", "k"), 400, "more than one", null);
            assertProblem(send("/pay", ""), 400, "is empty", null);
            context.getBean(IdemExecutor.class).close();
            assertProblem(send("/pay", "k"), 503, "store is unavailable", "1");
        };
        serve(test, CatchAll.class);
    }

    @Test
    void theTextsEqualThoseOfTheNodePackage() throws IOException {
        String node = Files.readString(Idemd.REPOSITORY.resolve("clients/node/lib/http/problem.js"));
        for (Problem problem : EnumSet.complementOf(EnumSet.of(Problem.UNSTORABLE, Problem.ROLLED_BACK))) {
            var document = new ObjectMapper().readTree(problem.response().body());
            assertThat(node).contains(document.get("detail").toString());
            if (!document.get("type").asText().equals("about:blank")) {
                assertThat(node).contains(document.get("title").toString());
            }
        }
    }
}

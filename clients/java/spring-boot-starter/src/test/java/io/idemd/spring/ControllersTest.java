package io.idemd.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.post;

import com.fasterxml.jackson.databind.ObjectMapper;
import io.idemd.Call;
import io.idemd.Codec;
import io.idemd.IdemException.Kind;
import io.idemd.IdemExecutor;
import io.idemd.MemoryStore;
import io.idemd.Resolution;
import io.idemd.testing.Idemd;
import io.micrometer.observation.Observation;
import io.micrometer.observation.ObservationHandler;
import io.micrometer.observation.ObservationRegistry;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.net.ConnectException;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.nio.file.Files;
import java.security.Principal;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.EnumSet;
import java.util.HexFormat;
import java.util.List;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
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

    private String[] properties = {};

    private void serve(Executable test, Class<?>... beans) {
        new WebApplicationContextRunner()
                .withConfiguration(AutoConfigurations.of(IdemdAutoConfiguration.class))
                .withPropertyValues("idemd.prefix=test:", "idemd.hold=10m")
                .withPropertyValues(properties)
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
    static class Refusing {
        private final IdemExecutor executor;

        Refusing(IdemExecutor executor) {
            this.executor = executor;
        }

        @PostMapping("/nested")
        @Idempotent(name = "nested", noEffectFor = ConnectException.class)
        public String nested() throws IOException {
            return executor.run(Call.of("inner", Codec.utf8()).noEffectFor(ConnectException.class), () -> {
                throw new ConnectException("refused");
            });
        }

        @PostMapping("/late")
        @Idempotent(name = "late", hold = "1s", noEffectFor = ConnectException.class)
        public String late() throws IOException {
            Idemd.await("the hold is lost", Thread.currentThread()::isInterrupted);
            throw new ConnectException("refused");
        }
    }

    @Test
    void aRefusalOfANestedCallOrAfterTheHoldIsRenderedButFreesNoRequest() {
        Executable test = () -> {
            for (String path : List.of("/nested", "/late")) {
                assertThat(send(path, "k").getContentAsString()).isEqualTo("refused");
                assertProblem(send(path, "k"), 409, "problem:in-progress", "1");
            }
        };
        serve(test, Refusing.class, CatchAll.class);
    }

    @RestController
    static class Keeper {
        @PostMapping("/keep")
        @Idempotent(name = "keep", key = "#key", createdAt = "#created")
        public String pay(@RequestHeader("Idempotency-Key") String key, @RequestParam(required = false) Long created) {
            throw new IllegalStateException();
        }

        @PostMapping("/expire")
        @Idempotent(name = "expire", keepUnresolved = "false")
        public String expire() {
            throw new IllegalStateException();
        }

        @PostMapping("/forever")
        @Idempotent(name = "forever", keepUnresolved = "true")
        public String forever() {
            throw new IllegalStateException();
        }
    }

    @ParameterizedTest
    @CsvSource({
        "/fail, idemd.retention=1d, 599",
        "/fail, idemd.keep-unresolved=true, 409",
        "/forever, idemd.retention=1d, 409"
    })
    void onlyAnExplicitOptionKeepsARequestThatIsNoLongerRetried(String path, String property, int lastStatus) {
        properties = new String[] {property};
        Executable test = () -> {
            assertThat(send(path, "k").getStatus()).isEqualTo(599);
            context.getBean(MemoryStore.class).advance(Duration.ofDays(7));
            assertThat(send(path, "k").getStatus()).isEqualTo(409);
            context.getBean(MemoryStore.class).advance(Duration.ofDays(8));
            assertThat(send(path, "k").getStatus()).isEqualTo(lastStatus);
        };
        serve(test, Keeper.class, CatchAll.class);
    }

    @Test
    void aControllerKeepsItsRecordsByDefaultAndReadsTheirAge() {
        Executable test = () -> {
            long nowMs = System.currentTimeMillis();
            assertThat(send("/expire", "k").getStatus()).isEqualTo(599);
            assertThat(send("/keep?created=" + nowMs, "k").getStatus()).isEqualTo(599);
            context.getBean(MemoryStore.class).advance(Duration.ofDays(2));
            assertThat(send("/expire", "k").getStatus()).isEqualTo(599);
            assertProblem(send("/keep?created=" + nowMs, "k"), 409, "did not finish", null);

            assertProblem(send("/keep?created=1000000000000", "old"), 409, "may be lost", null);
            for (String path : List.of("/keep", "/keep?created=" + nowMs / 1000, "/keep?created=" + 2 * nowMs)) {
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
        return withoutSecurity().perform(request).andReturn().getResponse();
    }

    private MockMvc withoutSecurity() {
        return MockMvcBuilders.webAppContextSetup(context)
                .addFilters(context.getBean(IdempotencyFilter.class))
                .build();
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

    @RestController
    static class Golden {
        @PostMapping("/listed")
        @Idempotent(name = "listed", key = "#key", fingerprint = "#body")
        public ResponseEntity<String> listed(@RequestHeader("Idempotency-Key") String key, @RequestBody String body) {
            return ResponseEntity.created(URI.create("/1")).body(Idempotency.derive("bank"));
        }

        @PostMapping("/raw")
        @Idempotent(name = "raw", key = "#key")
        public String raw(@RequestHeader("Idempotency-Key") String key) {
            return Idempotency.derive("bank");
        }
    }

    /**
     * These golden values pin the stored key, the fingerprint, the derived id and the envelope, because a change would
     * break the retries that span a deployment. Each body is a derived id.
     */
    @ParameterizedTest
    @CsvSource({
        "listed, 93507eb795120a9d888c0cbd24ddd26c2af6912573329dd6f619591c4c9d4976, 37fa3aaf-0c51-8e85-9308-08c2494b5c6a,"
                + "0100c90201001d746578742f706c61696e3b636861727365743d49534f2d383835392d3105086c6f636174696f6e00022f31"
                + "0000002433376661336161662d306335312d386538352d393330382d303863323439346235633661",
        "raw, f6e22d6453f88a5d33fa2faabb62373ef56f3b958b013a95504521bb44226e5c, 410cf83e-83b2-84ad-ae9d-f55097ba5737,"
                + "0100c80101001d746578742f706c61696e3b636861727365743d49534f2d383835392d31"
                + "0000002434313063663833652d383362322d383461642d616539642d663535303937626135373337"
    })
    void aGoldenRecordReplaysAndANewRunDerivesItsId(String name, String fingerprint, String derived, String envelope) {
        Executable test = () -> {
            String key = name + ":bff4d1182001709d2e493aa1967321d35a9330be1e6ef1e8e40df5b30aefa04b:k";
            context.getBean(IdemExecutor.class)
                    .run(
                            Call.of(key, Codec.bytes()).fingerprint(fingerprint),
                            () -> HexFormat.of().parseHex(envelope));
            var request = post("/" + name + "?a=1")
                    .contentType("application/json")
                    .content("{}")
                    .header("Idempotency-Key", "k")
                    .principal(new TestingAuthenticationToken("ann", ""));
            for (String marker : Arrays.asList("true", null)) {
                var response = withoutSecurity().perform(request).andReturn().getResponse();
                assertThat(response.getHeader("Idempotent-Replayed")).isEqualTo(marker);
                assertThat(response.getContentAsString()).isEqualTo(derived);
                context.getBean(MemoryStore.class).advance(Duration.ofDays(2));
            }
        };
        serve(test, Golden.class);
    }

    @RestController
    static class Tenants {
        @PostMapping("/tenant")
        @Idempotent(name = "n", scope = "#tenant", keyRequired = false)
        public String pay(@RequestParam String tenant, @RequestBody String body, HttpServletResponse response) {
            assertThat(Idempotency.derive("a"))
                    .isEqualTo(Idempotency.derive("a"))
                    .isNotEqualTo(Idempotency.derive("b"));
            response.setHeader("X-Order", "17");
            return body;
        }
    }

    @Test
    void aScopeGivesTheStoredKeyOfTheOtherAdapters() {
        Executable test = () -> {
            var request = post("/tenant").param("tenant", "\u00e9").content("1").header("Idempotency-Key", "\"\\");
            withoutSecurity().perform(request.principal(() -> "x"));
            String golden =
                    Files.readString(Idemd.REPOSITORY.resolve("clients/rust-http/testdata/storage-key-bytes.txt"));
            var call = Call.of(golden.strip().replace("idem:http:v1:", ""), Codec.utf8());
            Contexts.assertFails(
                    Kind.CONFLICT, () -> context.getBean(IdemExecutor.class).run(call, () -> ""));
            assertProblem(send("/tenant?tenant=", "k"), 500, "the scope is empty", null);
        };
        serve(test, Tenants.class);
    }

    @Test
    void thePropertiesSetTheProfileTheLimitsAndTheHeaders() {
        properties = new String[] {
            "idemd.http.profile=ietf",
            "idemd.http.replay-headers=X-Order",
            "idemd.http.max-request-bytes=3",
            "idemd.http.max-response-bytes=2"
        };
        Executable test = () -> {
            String path = "/tenant?tenant=a";
            send("a.ann", path, "12", "k");
            assertThat(send("a.ann", path, "12", "k").getHeader("X-Order")).isEqualTo("17");
            assertProblem(send("a.ann", path, "13", "k"), 422, "problem:reused", null);
            assertProblem(send("a.ann", path, "123", "three"), 500, "response body is over the limit", null);
            assertProblem(send("a.ann", path, "1234", "four"), 413, "request body is over the limit", null);
            assertThat(send(null, path, "no key and no limit").getContentAsString())
                    .isEqualTo("no key and no limit");
        };
        serve(test, Tenants.class);
    }

    static class Spans implements ObservationHandler<Observation.Context> {
        final List<String> ended = new ArrayList<>();

        @Bean
        ObservationRegistry registry() {
            var registry = ObservationRegistry.create();
            registry.observationConfig().observationHandler(this);
            return registry;
        }

        @Override
        public boolean supportsContext(Observation.Context span) {
            return span.getName() != null && span.getName().startsWith("idem");
        }

        @Override
        public void onStop(Observation.Context span) {
            ended.add(span.getAllKeyValues().stream()
                    .map(tag -> tag.getKey() + "=" + tag.getValue())
                    .collect(Collectors.joining(" ", span.getName() + " ", "")));
        }
    }

    @Test
    void eachRequestHasOneSpanWithItsOutcome() {
        Executable test = () -> {
            for (String request : List.of("/pay a", "/pay a", "/fail a", "/fail b", "/fail b", "/pay \"\"")) {
                send(request.split(" ")[0], request.split(" ")[1]);
            }
            assertThat(context.getBean(Spans.class).ended)
                    .map(span -> span.replace("idempotent_request name=pay POST /{action} outcome=", ""))
                    .containsExactly("executed", "replayed", "conflict", "failed", "pending", "refused");
        };
        serve(test, Spans.class, CatchAll.class);
    }

    @RestController
    static class Noted {
        @PostMapping("/orders/{id}")
        @Idempotent(name = "order", note = "'order ' + #id", resolver = "labels")
        public String order(@PathVariable String id) {
            throw new IllegalStateException("timeout");
        }

        @Bean
        IdempotentResolver<String> labels() {
            return call -> call.key().equals("again")
                    ? Resolution.runAgain()
                    : Resolution.completed(call.name() + ", " + call.note());
        }
    }

    @Test
    void aResolverGetsTheRouteAndTheNoteAndItsAnswerIsCounted() {
        Executable test = () -> {
            send("/orders/17", "found");
            send("/orders/18", "again");
            Contexts.endHolds(context);
            assertThat(send("/orders/17", "found").getContentAsString()).isEqualTo("order POST /orders/{id}, order 17");
            send("/orders/17", "found");
            send("/orders/18", "again");
            assertThat(context.getBean(Spans.class).ended)
                    .map(span -> span.replace("idempotent_request name=order POST /orders/{id} outcome=", ""))
                    .containsExactly("failed", "failed", "resolved", "replayed", "run_again", "failed");

            assertThat(send("/orders/" + "1".repeat(256), "long").getContentAsString())
                    .contains("at most 256 bytes");
            assertThat(send("/orders/1", "long").getContentAsString()).isEqualTo("timeout");
        };
        serve(test, Noted.class, Spans.class, CatchAll.class);
    }

    @Test
    void theTextsEqualThoseOfTheNodePackage() throws IOException {
        String node = Files.readString(Idemd.REPOSITORY.resolve("clients/node/lib/http/problem.js"));
        var own = EnumSet.of(Problem.UNSTORABLE, Problem.ROLLED_BACK, Problem.BODY_CONSUMED, Problem.LENGTH_REQUIRED);
        for (Problem problem : EnumSet.complementOf(own)) {
            var document = new ObjectMapper()
                    .readTree(problem.response(IdemdProperties.Profile.STANDARD).body());
            assertThat(node).contains(document.get("detail").toString());
            if (!document.get("type").asText().equals("about:blank")) {
                assertThat(node).contains(document.get("title").toString());
            }
        }
    }
}

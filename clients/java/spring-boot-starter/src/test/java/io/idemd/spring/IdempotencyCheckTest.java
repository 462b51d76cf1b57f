package io.idemd.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.post;

import io.idemd.Call;
import io.idemd.Codec;
import io.idemd.IdemExecutor;
import io.idemd.MemoryStore;
import jakarta.servlet.Filter;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.WebApplicationContextRunner;
import org.springframework.http.HttpStatus;
import org.springframework.http.ResponseEntity;
import org.springframework.test.web.servlet.MockMvc;
import org.springframework.test.web.servlet.RequestBuilder;
import org.springframework.test.web.servlet.setup.MockMvcBuilders;
import org.springframework.util.Assert;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestHeader;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.server.ResponseStatusException;
import org.springframework.web.servlet.config.annotation.EnableWebMvc;
import org.springframework.web.util.ContentCachingResponseWrapper;

class IdempotencyCheckTest {
    private static final AtomicInteger RUNS = new AtomicInteger();
    private static boolean isRevoked;

    private static final Filter AUTHORIZES = (request, response, chain) -> {
        if (isRevoked) {
            ((HttpServletResponse) response).sendError(403);
        } else {
            chain.doFilter(request, response);
        }
    };
    private static final Filter NEEDS_HANDLER = (request, response, chain) -> {
        chain.doFilter(request, response);
        request.getAttribute("order").toString();
    };
    private static final Filter ADDS_TRACE = (request, response, chain) -> {
        var cached = new ContentCachingResponseWrapper((HttpServletResponse) response);
        chain.doFilter(request, cached);
        String body = new String(cached.getContentAsByteArray());
        response.getOutputStream()
                .print("{\"meta\":{\"trace\":[\"%s\"]},\"data\":%s}".formatted(UUID.randomUUID(), body));
    };

    @EnableWebMvc
    @RestController
    static class Api {
        @PostMapping("/covered")
        @Idempotent(name = "pay", key = "#key")
        public Object pay(@RequestHeader("Idempotency-Key") String key, HttpServletRequest request) {
            if (isRevoked) {
                throw new ResponseStatusException(HttpStatus.FORBIDDEN);
            }
            request.setAttribute("order", 1);
            return Map.of("run", RUNS.incrementAndGet());
        }

        @PostMapping("/uncovered")
        public int uncovered() {
            return RUNS.incrementAndGet();
        }
    }

    /** A repeatable route in several styles, with a provider that deduplicates by its key. */
    @RestController
    static class Shop {
        private final IdemExecutor executor;
        private final Map<String, String> charges = new HashMap<>();
        private final Map<String, String> rows = new HashMap<>();
        private int sequence;

        Shop(IdemExecutor executor) {
            this.executor = executor;
        }

        @PostMapping("/orders/{style}")
        @Idempotent(name = "order", repeatable = true)
        public ResponseEntity<String> order(@PathVariable String style) {
            String id = Idempotency.derive("order");
            if (style.equals("unpaid-row")) {
                boolean isNew = rows.putIfAbsent(id, "unpaid") == null;
                if (rows.get(id).equals("unpaid")) {
                    rows.put(id, charge(id));
                }
                return ResponseEntity.status(isNew ? 201 : 200).body(rows.get(id));
            }
            if (style.equals("serial-location")) {
                charge(id);
                return ResponseEntity.ok().header("Location", "/" + ++sequence).build();
            }
            if (style.equals("empty-failure")) {
                boolean isNew = rows.putIfAbsent(id, charge(id)) == null;
                return ResponseEntity.status(isNew ? 201 : 500).build();
            }
            String body = switch (style) {
                case "derived" -> insert(id, charge(id));
                case "no-key" -> insert(id, chargeWithoutKey());
                case "serial-key" -> insert(id, charge("" + ++sequence));
                case "serial-row" -> insert("" + ++sequence, charge(id));
                case "unique-index" -> {
                    Assert.state(!rows.containsKey(id), "duplicate row");
                    yield insert(id, charge(id));
                }
                case "inner-executor" -> executor.run(Call.of(id, Codec.utf8()).repeatable(), this::chargeWithoutKey);
                default -> throw new IllegalArgumentException(style);
            };
            return ResponseEntity.ok(body);
        }

        public int charges() {
            return charges.size();
        }

        private String charge(String key) {
            charges.putIfAbsent(key, "charge " + charges.size());
            return charges.get(key);
        }

        private String chargeWithoutKey() {
            return charge(UUID.randomUUID().toString());
        }

        private String insert(String id, String charge) {
            rows.putIfAbsent(id, charge);
            return "row " + id + " has " + rows.get(id);
        }
    }

    private static RequestBuilder request(String path, String key) {
        return post(path).header("Idempotency-Key", key).principal(() -> "ann");
    }

    private static RequestBuilder payment(String key) {
        return request("/covered", key);
    }

    private interface Body {
        void run(IdempotencyCheck<RequestBuilder> check) throws Exception;
    }

    private MockMvc mvc;
    private Shop shop;

    private void behind(Filter outer, Body body, String... properties) {
        isRevoked = false;
        new WebApplicationContextRunner()
                .withConfiguration(AutoConfigurations.of(IdemdAutoConfiguration.class))
                .withPropertyValues("idemd.prefix=test:")
                .withPropertyValues(properties)
                .withUserConfiguration(Api.class, Shop.class, MemoryStore.class)
                .run(context -> {
                    shop = context.getBean(Shop.class);
                    mvc = MockMvcBuilders.webAppContextSetup(context)
                            .addFilters(outer, context.getBean(IdempotencyFilter.class))
                            .build();
                    body.run(IdempotencyCheck.withMockMvc(mvc, context.getBean(MemoryStore.class)));
                });
    }

    private void order(IdempotencyCheck<RequestBuilder> check, String style) throws Exception {
        check.assertIdempotent(key -> request("/orders/" + style, key), shop::charges);
    }

    @Test
    void aRepeatableHandlerMustSurviveASecondRun() {
        behind(AUTHORIZES, check -> {
            order(check, "derived");
            order(check, "unpaid-row");
            for (String style : List.of("no-key", "serial-key")) {
                assertThatThrownBy(() -> order(check, style))
                        .hasMessageContaining("a second run of its handler had another effect")
                        .hasMessageEndingWith("docs/guides/ask-or-repeat.md");
            }
            assertThatThrownBy(() -> order(check, "serial-row"))
                    .hasMessageMatching(".* responded with 200 row 4 .* instead of 200 row 3 .*ask-or-repeat.md");
            assertThatThrownBy(() -> order(check, "unique-index"))
                    .hasMessageMatching(".* responded with .*duplicate row instead of 200 .*");
            assertThatThrownBy(() -> order(check, "serial-location")).hasMessageContaining("at /6 instead of");
            assertThatThrownBy(() -> order(check, "empty-failure")).hasMessageContaining("responded with 500");
        });
    }

    @Test
    void aRepeatableRouteWithEncryptionRunsAgainToo(@TempDir Path directory) throws IOException {
        String keys =
                "{'fingerprint_secret':'%s','current':'a','keys':{'a':'%s'}}".formatted("1".repeat(64), "2".repeat(64));
        Path file = Files.writeString(directory.resolve("keys"), keys.replace('\'', '"'));
        behind(
                AUTHORIZES,
                check -> assertThatThrownBy(() -> order(check, "no-key")).hasMessageContaining("another effect"),
                "idemd.key-file=" + file);
    }

    @Test
    void onlyTheRecordOfTheRequestIsRemoved() {
        behind(AUTHORIZES, check -> {
            mvc.perform(request("/orders/no-key", "earlier"));
            order(check.revoking(() -> isRevoked = true), "inner-executor");
            isRevoked = false;
            mvc.perform(request("/orders/no-key", "earlier"));
            assertThat(shop.charges()).isEqualTo(2);
        });
    }

    @Test
    void aStoreThatTheRouteDoesNotUseFails() {
        behind(
                AUTHORIZES,
                check -> assertThatThrownBy(
                                () -> order(IdempotencyCheck.withMockMvc(mvc, new MemoryStore()), "derived"))
                        .hasMessageContaining("uses another store"));
    }

    @Test
    void aCorrectRoutePassesAndAnUncoveredOrRefusedOneFails() {
        behind(AUTHORIZES, check -> {
            check.revoking(() -> isRevoked = true).assertIdempotent(IdempotencyCheckTest::payment, RUNS::get);
            isRevoked = false;
            assertThatThrownBy(() -> check.assertIdempotent(key -> request("/uncovered", key), RUNS::get))
                    .hasMessageContaining("not protected");
            assertThatThrownBy(() -> check.assertIdempotent(key -> payment("two words"), RUNS::get))
                    .hasMessageContaining("idemd refused the first");
            assertThatThrownBy(() -> check.assertIdempotent(IdempotencyCheckTest::payment, () -> 0))
                    .hasMessageContaining("0 effects");
        });
    }

    @Test
    void anOuterFilterThatNeedsTheHandlerFails() {
        behind(
                NEEDS_HANDLER,
                check -> assertThatThrownBy(() -> check.assertIdempotent(IdempotencyCheckTest::payment, RUNS::get))
                        .hasMessageContaining("depends on the handler"));
    }

    @Test
    void onlyNamedFieldsMayDifferAndAuthorizationInsideFails() {
        behind(ADDS_TRACE, check -> {
            assertThatThrownBy(() -> check.ignoring("run").assertIdempotent(IdempotencyCheckTest::payment, RUNS::get))
                    .hasMessageContaining("The retry got");
            var tolerant = check.ignoring("trace");
            tolerant.assertIdempotent(IdempotencyCheckTest::payment, RUNS::get);
            assertThatThrownBy(() -> tolerant.revoking(() -> isRevoked = true)
                            .assertIdempotent(IdempotencyCheckTest::payment, RUNS::get))
                    .hasMessageContaining("authorization probably runs inside");
        });
    }
}

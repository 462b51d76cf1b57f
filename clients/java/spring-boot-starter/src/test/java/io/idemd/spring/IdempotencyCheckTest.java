package io.idemd.spring;

import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.post;

import io.idemd.MemoryStore;
import jakarta.servlet.Filter;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.WebApplicationContextRunner;
import org.springframework.http.HttpStatus;
import org.springframework.test.web.servlet.RequestBuilder;
import org.springframework.test.web.servlet.setup.MockMvcBuilders;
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

    private static RequestBuilder request(String path, String key) {
        return post(path).header("Idempotency-Key", key).principal(() -> "ann");
    }

    private static RequestBuilder payment(String key) {
        return request("/covered", key);
    }

    private interface Body {
        void run(IdempotencyCheck<RequestBuilder> check) throws Exception;
    }

    private static void behind(Filter outer, Body body) {
        isRevoked = false;
        new WebApplicationContextRunner()
                .withConfiguration(AutoConfigurations.of(IdemdAutoConfiguration.class))
                .withPropertyValues("idemd.prefix=test:")
                .withUserConfiguration(Api.class, MemoryStore.class)
                .run(context -> body.run(IdempotencyCheck.withMockMvc(MockMvcBuilders.webAppContextSetup(context)
                        .addFilters(outer, context.getBean(IdempotencyFilter.class))
                        .build())));
    }

    @Test
    void aCorrectRoutePassesAndAnUncoveredOrRefusedOneFails() {
        behind(AUTHORIZES, check -> {
            check.revoking(() -> isRevoked = true).assertIdempotent(IdempotencyCheckTest::payment, RUNS::get);
            isRevoked = false;
            assertThatThrownBy(() -> check.assertIdempotent(key -> request("/uncovered", key), RUNS::get))
                    .hasMessageContaining("not covered");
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

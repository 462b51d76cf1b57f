package io.idemd.spring;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import com.fasterxml.jackson.core.JsonFactory;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import java.io.IOException;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.UUID;
import java.util.function.Function;
import java.util.function.LongSupplier;
import org.springframework.test.web.servlet.MockMvc;
import org.springframework.test.web.servlet.RequestBuilder;
import org.springframework.util.function.ThrowingFunction;

/**
 * Tests a route: sends one request twice through the whole application, and requires one run and an equal replay.
 *
 * <pre>{@code
 * IdempotencyCheck.withMockMvc(mvc)
 *         .revoking(() -> users.suspend("ann"))
 *         .assertIdempotent(key -> payment(key, "ann"), bank::charges);
 * }</pre>
 *
 * @param <R> the type of a request
 */
public final class IdempotencyCheck<R> {
    private static final String MARKER = "Idempotent-Replayed";
    private static final String OUTER_FILTER = " A filter or an interceptor outside probably depends on the handler."
            + " Move that code into the controller or a ResponseBodyAdvice.";

    private record Response(int status, boolean isReplay, byte[] body) {
        Response(int status, String marker, byte[] body) {
            this(status, "true".equals(marker), body);
        }

        @Override
        public String toString() {
            return status + " " + new String(body, ISO_8859_1);
        }
    }

    private final ThrowingFunction<R, Response> sender;
    private final Set<String> ignored;
    private final Runnable revoke;

    private IdempotencyCheck(ThrowingFunction<R, Response> sender, Set<String> ignored, Runnable revoke) {
        this.sender = sender;
        this.ignored = ignored;
        this.revoke = revoke;
    }

    /**
     * {@return a check without a server} Only this method needs spring-test.
     *
     * @param mvc a MockMvc with all the application's filters, as {@code @AutoConfigureMockMvc} creates it
     */
    public static IdempotencyCheck<RequestBuilder> withMockMvc(MockMvc mvc) {
        ThrowingFunction<RequestBuilder, Response> sender = request -> {
            var response = mvc.perform(request).andReturn().getResponse();
            return new Response(response.getStatus(), response.getHeader(MARKER), response.getContentAsByteArray());
        };
        return new IdempotencyCheck<>(sender, Set.of(), null);
    }

    /**
     * {@return a check of a running application} Unlike MockMvc, a server also renders the error pages.
     *
     * @param client the client that sends the requests
     */
    public static IdempotencyCheck<HttpRequest> withHttpClient(HttpClient client) {
        ThrowingFunction<HttpRequest, Response> sender = request -> {
            var response = client.send(request, HttpResponse.BodyHandlers.ofByteArray());
            return new Response(
                    response.statusCode(), response.headers().firstValue(MARKER).orElse(null), response.body());
        };
        return new IdempotencyCheck<>(sender, Set.of(), null);
    }

    /**
     * {@return a copy that ignores some fields of a JSON body}
     *
     * @param fields the names, at any depth, of fields that an outer filter sets for each request
     */
    public IdempotencyCheck<R> ignoring(String... fields) {
        return new IdempotencyCheck<>(sender, Set.copyOf(List.of(fields)), revoke);
    }

    /**
     * {@return a copy that then sends the request a third time, and requires a refusal that is not a replay}
     *
     * @param revoke withdraws the permission of the request's user. Another user has separate records, and would prove
     *     nothing.
     */
    public IdempotencyCheck<R> revoking(Runnable revoke) {
        return new IdempotencyCheck<>(sender, ignored, Objects.requireNonNull(revoke, "revoke"));
    }

    /**
     * Runs the check with a new key.
     *
     * @param request builds the request from the idempotency key
     * @param effects counts the handler's effects so far, such as the charges of a fake bank
     * @throws AssertionError with the likely cause
     * @throws Exception if the first request or the refused one cannot be sent
     */
    public void assertIdempotent(Function<String, R> request, LongSupplier effects) throws Exception {
        String key = UUID.randomUUID().toString();
        long before = effects.getAsLong();
        Response first = sender.applyWithException(request.apply(key));
        require(!first.isReplay, "The first response is a replay. The request must use the given key.");
        require(!isProblem(first), "idemd refused the first request: " + first);
        long runs = effects.getAsLong() - before;
        require(runs == 1, "The first request had " + runs + " effects instead of 1. Its response: " + first);

        Response second;
        try {
            second = sender.applyWithException(request.apply(key));
        } catch (Exception e) {
            throw new AssertionError("The retry failed." + OUTER_FILTER, e);
        }
        require(
                effects.getAsLong() == before + 1,
                "The retry ran the handler again. The route is probably not covered: check @Idempotent and its key.");
        require(!isProblem(second), "idemd refused the retry: " + second + ". The first response: " + first);
        require(
                first.status == second.status && content(first).equals(content(second)),
                "The retry got " + second + " instead of " + first + "." + OUTER_FILTER);
        require(second.isReplay, "The retry lacks the header " + MARKER + ". The route is probably not covered.");

        if (revoke != null) {
            revoke.run();
            Response third = sender.applyWithException(request.apply(key));
            require(
                    third.status >= 300
                            && third.status < 500
                            && !third.isReplay
                            && (third.status == 401 || !isProblem(third)),
                    "After the revocation, the caller got " + third + ". The authorization probably runs inside the"
                            + " handler, which a replay skips. Use @PreAuthorize or the security filter chain.");
            require(effects.getAsLong() == before + 1, "The request of a caller without permission had an effect.");
        }
    }

    private static boolean isProblem(Response response) {
        return Arrays.stream(Problem.values())
                .flatMap(problem ->
                        Arrays.stream(IdemdProperties.Profile.values()).map(problem::response))
                .anyMatch(document -> Arrays.equals(document.body(), response.body));
    }

    /** Returns the JSON tokens without the ignored fields, or else the bytes. */
    private List<String> content(Response response) {
        List<String> bytes = List.of(new String(response.body, ISO_8859_1));
        if (ignored.isEmpty()) {
            return bytes;
        }
        var tokens = new ArrayList<String>();
        try (JsonParser json = new JsonFactory().createParser(response.body)) {
            for (JsonToken token = json.nextToken(); token != null; token = json.nextToken()) {
                if (token == JsonToken.FIELD_NAME && ignored.contains(json.getText())) {
                    json.nextToken();
                    json.skipChildren();
                } else {
                    tokens.add(token + " " + json.getText());
                }
            }
            return tokens;
        } catch (IOException notJson) {
            return bytes;
        }
    }

    private static void require(boolean condition, String failure) {
        if (!condition) {
            throw new AssertionError(failure);
        }
    }
}

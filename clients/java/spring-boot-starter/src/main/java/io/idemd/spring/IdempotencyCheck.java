package io.idemd.spring;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import com.fasterxml.jackson.core.JsonFactory;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import io.idemd.HttpRecords;
import io.idemd.MemoryStore;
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
 * IdempotencyCheck.withMockMvc(mvc, store)
 *         .revoking(() -> users.suspend("ann"))
 *         .assertIdempotent(key -> payment(key, "ann"), bank::charges);
 * }</pre>
 *
 * <p>If the route is {@link Idempotent#repeatable}, the check then removes its record from the store, and sends the
 * request again. That second run of the handler must have no further effect, and must respond with the same body. Its
 * status may differ only within its class, as 200 and 201 do.
 * Put the id of the row into the body or the Location, because only they show a second row.
 *
 * <p>The check cannot see a crash between the charge and the row. A handler that returns its existing row, but gives the
 * provider no idempotency key, passes, and still charges twice after such a crash.
 *
 * @param <R> the type of a request
 */
public final class IdempotencyCheck<R> {
    private static final String MARKER = "Idempotent-Replayed";
    private static final String OUTER_FILTER = " A filter or an interceptor outside probably depends on the handler."
            + " Move that code into the controller or a ResponseBodyAdvice.";
    private static final String RECIPE = " See \"Make the work safe to repeat\" in docs/guides/ask-or-repeat.md";

    private record Response(int status, boolean isReplay, String location, byte[] body) {
        /** {@code header} returns null for a missing header. */
        Response(int status, Function<String, String> header, byte[] body) {
            this(status, "true".equals(header.apply(MARKER)), header.apply("Location"), body);
        }

        /** A handler may answer 200 without a Location for an existing row, and 201 for a new one. */
        boolean hasOutcomeOf(Response first) {
            return status / 100 == first.status / 100 && (location == null || location.equals(first.location));
        }

        @Override
        public String toString() {
            return status + " " + new String(body, ISO_8859_1) + (location == null ? "" : " at " + location);
        }
    }

    private final ThrowingFunction<R, Response> sender;
    private final MemoryStore store;
    private final Set<String> ignored;
    private final Runnable revoke;

    private IdempotencyCheck(
            ThrowingFunction<R, Response> sender, MemoryStore store, Set<String> ignored, Runnable revoke) {
        this.sender = sender;
        this.store = Objects.requireNonNull(store, "store");
        this.ignored = ignored;
        this.revoke = revoke;
    }

    /**
     * {@return a check without a server} Only this method needs spring-test.
     *
     * @param mvc a MockMvc with all the application's filters, as {@code @AutoConfigureMockMvc} creates it
     * @param store the application's store
     */
    public static IdempotencyCheck<RequestBuilder> withMockMvc(MockMvc mvc, MemoryStore store) {
        ThrowingFunction<RequestBuilder, Response> sender = request -> {
            var response = mvc.perform(request).andReturn().getResponse();
            return new Response(response.getStatus(), response::getHeader, response.getContentAsByteArray());
        };
        return new IdempotencyCheck<>(sender, store, Set.of(), null);
    }

    /**
     * {@return a check of a running application} Unlike MockMvc, a server also renders the error pages.
     *
     * @param client the client that sends the requests
     * @param store the store of the application, which therefore runs in the test's JVM
     */
    public static IdempotencyCheck<HttpRequest> withHttpClient(HttpClient client, MemoryStore store) {
        ThrowingFunction<HttpRequest, Response> sender = request -> {
            var response = client.send(request, HttpResponse.BodyHandlers.ofByteArray());
            var headers = response.headers();
            Function<String, String> header = name -> headers.firstValue(name).orElse(null);
            return new Response(response.statusCode(), header, response.body());
        };
        return new IdempotencyCheck<>(sender, store, Set.of(), null);
    }

    /**
     * {@return a copy that ignores some fields of a JSON body}
     *
     * @param fields the names, at any depth, of fields that an outer filter sets for each request
     */
    public IdempotencyCheck<R> ignoring(String... fields) {
        return new IdempotencyCheck<>(sender, store, Set.copyOf(List.of(fields)), revoke);
    }

    /**
     * {@return a copy that sends the request once more at the end, and requires a refusal that is not a replay}
     *
     * @param revoke withdraws the permission of the request's user. Another user has separate records, and would prove
     *     nothing.
     */
    public IdempotencyCheck<R> revoking(Runnable revoke) {
        return new IdempotencyCheck<>(sender, store, ignored, Objects.requireNonNull(revoke, "revoke"));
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
        var records = new HttpRecords(store);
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
                "The retry ran the handler again. The route is probably not protected: check @Idempotent and its key.");
        require(!isProblem(second), "idemd refused the retry: " + second + ". The first response: " + first);
        require(
                first.status == second.status && content(first).equals(content(second)),
                "The retry got " + second + " instead of " + first + "." + OUTER_FILTER);
        require(second.isReplay, "The retry has no header " + MARKER + ". The route is probably not protected.");
        require(
                !records.isEmpty(),
                "The retry was a replay, but the given MemoryStore has no record of the request. The route uses another"
                        + " store: pass the application's MemoryStore bean.");

        if (records.removeRepeatable()) {
            assertRepeatable(request.apply(key), first, () -> effects.getAsLong() - before);
        }

        if (revoke != null) {
            revoke.run();
            Response last = sender.applyWithException(request.apply(key));
            require(
                    last.status >= 300
                            && last.status < 500
                            && !last.isReplay
                            && (last.status == 401 || !isProblem(last)),
                    "After the revocation, the caller got " + last + ". The authorization probably runs inside the"
                            + " handler, which a replay skips. Use @PreAuthorize or the security filter chain.");
            require(effects.getAsLong() == before + 1, "The request of a caller without permission had an effect.");
        }
    }

    private void assertRepeatable(R request, Response first, LongSupplier effects) {
        Response repeat = null;
        Exception failure = null;
        try {
            repeat = sender.applyWithException(request);
        } catch (Exception e) {
            // MockMvc throws an exception that no handler renders, such as the violation of a unique index.
            failure = e;
        }
        require(
                effects.getAsLong() == 1,
                "The route is repeatable, but a second run of its handler had another effect. Give the provider the"
                        + " derived id as its idempotency key, and write rows under that id." + RECIPE);
        if (repeat == null || !repeat.hasOutcomeOf(first) || !content(first).equals(content(repeat))) {
            throw new AssertionError(
                    "The route is repeatable, but a second run of its handler responded with "
                            + (repeat == null ? failure : repeat) + " instead of " + first
                            + ". Keep the row under the derived id, and build the response from that row." + RECIPE,
                    failure);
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

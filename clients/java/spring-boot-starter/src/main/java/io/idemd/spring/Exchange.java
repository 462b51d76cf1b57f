package io.idemd.spring;

import io.idemd.HttpAttempt;
import io.idemd.IdemException;
import io.micrometer.observation.Observation;
import io.micrometer.observation.ObservationRegistry;
import jakarta.servlet.RequestDispatcher;
import jakarta.servlet.ServletRequest;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import java.util.function.Consumer;
import java.util.function.Supplier;
import org.springframework.util.Assert;

/**
 * Connects the advice and the filter for one request, and decides about its record.
 *
 * <p>The advice begins the attempt, and Spring then renders the method's value or exception. After sendError or an
 * unhandled exception, the container renders the body in a second dispatch, and the attempt stays open until then.
 */
final class Exchange {
    static final String ATTRIBUTE = Exchange.class.getName();

    /** The parts that all requests of an application share. */
    record Shared(IdemdProperties.Http options, RequestLog log, Supplier<ObservationRegistry> observations) {}

    private final Shared shared;
    private CapturedResponse response;
    private boolean mayGetErrorPage;
    private boolean awaitsErrorPage;
    /** The status of the application's sendError, or 0. */
    private int errorStatus;
    /** The headers that the handler changed before an unhandled exception, with their earlier values. */
    private Map<String, List<String>> changedHeaders = Map.of();

    private RawBody body;
    private String randomKey;
    private Observation span;
    private String outcome = "refused";

    private HttpAttempt attempt;
    private Route route;
    private Consumer<String> log;
    /** The exception of the covered method, or null. */
    private Throwable thrown;
    /** The reason why the record stays pending with any status, or null. */
    private String pendingReason;

    private boolean hasRolledBack;
    /** The replay or the problem document that replaces the application's response, or null. */
    private StoredResponse answer;

    /** Ends the handler's call, because the filter has the response. */
    @SuppressWarnings("serial")
    private static final class Answered extends RuntimeException {
        Answered() {
            super("@Idempotent answers this request with a replay or a problem document.", null, false, false);
        }
    }

    Exchange(Shared shared, CapturedResponse response, boolean mayGetErrorPage) {
        this.shared = shared;
        this.response = response;
        this.mayGetErrorPage = mayGetErrorPage;
    }

    /** Returns null outside the filter. */
    static Exchange of(ServletRequest request) {
        return (Exchange) request.getAttribute(ATTRIBUTE);
    }

    static Exchange require(ServletRequest request) {
        Exchange exchange = of(request);
        Assert.state(
                exchange != null,
                "The request did not pass the IdempotencyFilter, which stores the response. With MockMvc, use"
                        + " @AutoConfigureMockMvc, or call addFilters(context.getBean(IdempotencyFilter.class)) last.");
        return exchange;
    }

    void noteBody(RawBody body) {
        this.body = body;
    }

    RawBody body() {
        Assert.state(
                body != null,
                "@Idempotent cannot compare the body, because the application's DispatcherServlet did not call the"
                        + " method. Do not call it from other code, or set a fingerprint.");
        return body;
    }

    /** Stands for the key of a request that has none. */
    String randomKey() {
        if (randomKey == null) {
            randomKey = UUID.randomUUID().toString();
        }
        return randomKey;
    }

    /** Outer advice, such as a retry, may repeat the call, but runs it only after an ABORT. */
    void enter() throws Throwable {
        if (hasAnswer()) {
            throw new Answered();
        }
        if (isOpen() && thrown != null) {
            throw thrown;
        }
        Assert.state(
                !isOpen(), "A request can call only one @Idempotent controller method. Move the other to a service.");
    }

    /** Starts the capture and the span, which it returns. */
    Observation start(String name) {
        response.start();
        if (span == null) {
            span = startSpan(name);
        }
        return span;
    }

    /** Reports a key that the resolver has freed, beside the request's own outcome. */
    void countRunAgain(String name) {
        startSpan(name).lowCardinalityKeyValue("outcome", "run_again").stop();
    }

    private Observation startSpan(String name) {
        return Observation.createNotStarted("idempotent_request", shared.observations.get())
                .lowCardinalityKeyValue("name", name)
                .start();
    }

    void begin(HttpAttempt attempt, Route route, String loggedKey, String pattern) {
        this.attempt = attempt;
        this.route = route;
        log = reason -> shared.log.warn(loggedKey, pattern, reason);
        thrown = null;
        hasRolledBack = false;
    }

    /** Returns whether the attempt waits for its response. One that stays pending waits too, for the status. */
    private boolean isOpen() {
        return pendingReason != null || attempt != null && attempt.isOpen();
    }

    /** Returns the exception that the advice must throw, as the two other answers do. */
    RuntimeException replay(StoredResponse stored) {
        sendReplay(stored);
        return new Answered();
    }

    RuntimeException answer(Problem problem) {
        send(problem);
        return new Answered();
    }

    RuntimeException answer(Problem problem, IdemException failure) {
        log.accept(describe(failure));
        return answer(problem);
    }

    private void sendReplay(StoredResponse stored) {
        answer = stored.asReplay();
        outcome = "replayed";
    }

    private void send(Problem problem) {
        answer = problem.response(shared.options.profile());
        outcome = problem.outcome();
    }

    /** The cause is the exception of a resolver or a key ring, whose message can quote the request. */
    private static String describe(IdemException failure) {
        Throwable cause = failure.getCause();
        return failure.getMessage()
                + (cause == null ? "" : ", after " + cause.getClass().getName());
    }

    boolean hasAnswer() {
        return answer != null;
    }

    void noteThrown(Throwable error) {
        thrown = error;
    }

    Throwable thrown() {
        return thrown;
    }

    /** The core has already ended the attempt. */
    void noteNoEffect() {
        if (attempt.isTakeover()) {
            pendingReason = "the repeat had no effect, but the attempt before it may have had one";
        } else if (attempt.isLate()) {
            pendingReason = "it had no effect, but a resolver may already be deciding about its record";
        } else {
            outcome = "not_stored";
        }
    }

    /** An error after the method has returned, as in rendering, says nothing about the effect. The record stays pending. */
    void noteError() {
        if (isOpen() && thrown == null) {
            pendingReason = "Spring could not render the handler's value";
        }
    }

    void noteUnhandledError() {
        noteError();
        awaitsErrorPage = mayGetErrorPage && isOpen();
        if (awaitsErrorPage) {
            changedHeaders = response.changedHeaders();
        }
    }

    void noteRollback() {
        hasRolledBack = true;
    }

    boolean awaitsErrorPage() {
        return awaitsErrorPage;
    }

    void beginErrorPage(CapturedResponse page) {
        response = page;
        mayGetErrorPage = false;
        awaitsErrorPage = false;
        // The container can only append to a committed response, so its page is not the whole body.
        if (page.isCommitted()) {
            end();
        } else {
            page.startErrorPage(changedHeaders);
        }
    }

    /** Completes or aborts the record, or leaves it pending, and only then sends the response. */
    void respond(boolean isAsync) throws IOException {
        if (!response.isStarted()) {
            return;
        }
        if (hasAnswer() && thrown == null) {
            // The method did not run, so even the later headers come from outside.
            response.keepHeaders();
        }
        if (isOpen() && isAsync) {
            fail(Problem.UNSTORABLE, "the response is asynchronous");
        } else if (isOpen() && needsErrorPage()) {
            awaitsErrorPage = true;
            errorStatus = response.getStatus();
        } else if (isOpen()) {
            decide(this::rendered);
        }
        if (answer == null && response.hasOverflowed()) {
            answer = keepsStatus()
                    ? Problem.onlyStatus(response.getStatus())
                    : Problem.RESPONSE_TOO_LARGE.response(shared.options.profile());
        }
        if (answer == null) {
            response.send();
        } else {
            response.sendInstead(answer);
            if (isAsync) {
                // The container dispatches the request again, and that dispatch could replace an uncommitted answer.
                response.getResponse().flushBuffer();
            }
        }
    }

    private boolean needsErrorPage() {
        return mayGetErrorPage && response.needsErrorPage() && fate() != Fate.ABORT && !isDoubtfulRefusal();
    }

    /** The earlier attempt may have charged, and a client that believed this refusal would pay again with a new key. */
    private boolean isDoubtfulRefusal() {
        return attempt.isTakeover() && fate() == Fate.PENDING && Fate.isRefusal(response.getStatus());
    }

    /**
     * The application has no error page, or an outer filter has answered, as Spring Security does for its exceptions.
     * Only the status is then known.
     */
    void endWithoutErrorPage(ServletRequest request) {
        try {
            int status = response.getStatus();
            Object intended = errorStatus != 0
                    ? errorStatus
                    : Objects.requireNonNullElse(request.getAttribute(RequestDispatcher.ERROR_STATUS_CODE), status);
            // A security rule can refuse the error page itself. That 401 or 403 says nothing about the handler.
            if (isOpen() && intended.equals(status)) {
                decide(() -> new StoredResponse(status, List.of(), new byte[0]));
            }
        } finally {
            end();
        }
    }

    private Fate fate() {
        if (pendingReason != null) {
            return Fate.PENDING;
        }
        // A resolver's value says that the attempt took effect, whatever its status.
        if (attempt.isResolved()) {
            return Fate.COMPLETE;
        }
        int status = response.getStatus();
        return Fate.of(status, thrown != null, route.releaseStatus().contains(status), run());
    }

    private Fate.Run run() {
        if (attempt.isTakeover()) {
            return Fate.Run.TAKEOVER;
        }
        if (attempt.isLate()) {
            return Fate.Run.LATE;
        }
        return route.isRepeatable() ? Fate.Run.REPEATABLE : Fate.Run.ORDINARY;
    }

    private void decide(Supplier<StoredResponse> rendered) {
        Fate fate = fate();
        if (fate == Fate.ABORT) {
            attempt.abort();
            outcome = "not_stored";
        } else if (fate == Fate.PENDING) {
            if (isDoubtfulRefusal()) {
                answer = Problem.PENDING.response(shared.options.profile());
            }
            leavePending(describeHandler("responded with " + response.getStatus()));
        } else if (hasRolledBack && response.getStatus() < 400) {
            fail(Problem.ROLLED_BACK, "the handler's transaction was rolled back");
        } else {
            complete(rendered);
        }
    }

    /** Returns the response to store. For one that is too large, it sets the answer, and can return null. */
    private StoredResponse rendered() {
        StoredResponse whole = response.toStored(shared.options.storedHeaders());
        boolean isBodyTooLarge = response.hasOverflowed() || whole.body().length > shared.options.maxResponseBytes();
        if (!isBodyTooLarge && whole.headersFit()) {
            return whole;
        }
        if (keepsStatus()) {
            answer = Problem.onlyStatus(whole.status());
            return answer;
        }
        fail(
                isBodyTooLarge ? Problem.RESPONSE_TOO_LARGE : Problem.HEADERS_TOO_LARGE,
                "the response is too large to store");
        return null;
    }

    /** Any caller can provoke a long list of validation errors. A success without its body would be a wrong result. */
    private boolean keepsStatus() {
        return response.getStatus() >= 300 && response.getStatus() < 500;
    }

    private void complete(Supplier<StoredResponse> rendered) {
        try {
            StoredResponse stored = rendered.get();
            if (stored == null) {
                return;
            }
            boolean isStored = attempt.complete(stored);
            if (isStored && attempt.isResolved()) {
                sendReplay(stored);
                outcome = "resolved";
            } else if (isStored) {
                outcome = "executed";
            } else if (attempt.isResolved()) {
                // Another worker has resolved the record first. The next retry gets that outcome.
                send(Problem.PENDING);
            } else {
                fail(Problem.COMPLETION_REFUSED, "the server refused COMPLETE");
            }
        } catch (IdemException e) {
            boolean isUnconfirmed = e.kind() == IdemException.Kind.UNCONFIRMED;
            if (attempt.isResolved()) {
                fail(
                        isUnconfirmed ? Problem.STORE_UNAVAILABLE : Problem.ABANDONED,
                        "the resolver's response was not stored: " + describe(e));
            } else {
                fail(isUnconfirmed ? Problem.COMPLETION_UNKNOWN : Problem.UNSTORABLE, describe(e));
            }
        }
    }

    private String describeHandler(String ending) {
        return "the handler " + ending
                + (thrown == null ? "" : " after it threw " + thrown.getClass().getName())
                + (attempt.isLate() ? ", and its hold had ended" : "")
                + (pendingReason == null ? "" : "; " + pendingReason);
    }

    private void fail(Problem problem, String reason) {
        leavePending(reason);
        send(problem);
    }

    private void leavePending(String reason) {
        attempt.close();
        pendingReason = null;
        outcome = "failed";
        log.accept(reason);
    }

    /** Ends the attempt and the span. A repeat is harmless. */
    void end() {
        if (isOpen()) {
            leavePending(describeHandler("has no rendered response"));
        }
        if (span != null) {
            span.lowCardinalityKeyValue("outcome", outcome).stop();
            span = null;
        }
    }
}

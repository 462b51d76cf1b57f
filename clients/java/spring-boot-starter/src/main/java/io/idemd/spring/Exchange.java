package io.idemd.spring;

import io.idemd.HttpAttempt;
import io.idemd.IdemException;
import jakarta.servlet.ServletRequest;
import java.io.IOException;
import java.util.List;
import java.util.Set;
import java.util.function.Supplier;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.util.Assert;

/**
 * Connects the advice and the filter for one request, and decides which response becomes a result.
 *
 * <p>The advice begins the attempt, and Spring then renders the method's value or exception. After sendError or an
 * unhandled exception, the container renders the body in a second dispatch, and the attempt stays open until then.
 */
final class Exchange {
    static final String ATTRIBUTE = Exchange.class.getName();

    private static final Log LOG = LogFactory.getLog(Exchange.class);

    /** An error with one of these statuses depends on the moment, so it is not the request's outcome. */
    private static final Set<Integer> TRANSIENT = Set.of(401, 403, 408, 429);

    private CapturedResponse response;
    private boolean mayGetErrorPage;
    private boolean awaitsErrorPage;
    /** The status of sendError, or 0. */
    private int errorStatus;

    private HttpAttempt attempt;
    private Set<Integer> releaseStatus;
    /** The exception of the covered method, or null. */
    private Throwable thrown;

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

    Exchange(CapturedResponse response, boolean mayGetErrorPage) {
        this.response = response;
        this.mayGetErrorPage = mayGetErrorPage;
    }

    /** Returns null outside the filter. */
    static Exchange of(ServletRequest request) {
        return (Exchange) request.getAttribute(ATTRIBUTE);
    }

    /** Starts the capture. Outer advice, such as a retry, may repeat the call, but runs it only after an ABORT. */
    void enter() throws Throwable {
        if (hasAnswer()) {
            throw new Answered();
        }
        if (isOpen() && thrown != null) {
            throw thrown;
        }
        Assert.state(
                !isOpen(), "A request can call only one @Idempotent controller method. Move the other to a service.");
        response.start();
    }

    void begin(HttpAttempt attempt, Set<Integer> releaseStatus) {
        this.attempt = attempt;
        this.releaseStatus = releaseStatus;
        thrown = null;
        hasRolledBack = false;
    }

    private boolean isOpen() {
        return attempt != null && attempt.isOpen();
    }

    /** Returns the exception that the advice must throw. */
    RuntimeException answer(StoredResponse answer) {
        this.answer = answer;
        return new Answered();
    }

    RuntimeException answer(Problem problem, Throwable cause) {
        return answer(report(problem, cause));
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

    /** An error after the method has returned, as in rendering, says nothing about the effect. It settles nothing. */
    void noteError() {
        if (thrown == null) {
            close();
        }
    }

    void noteUnhandledError() {
        noteError();
        awaitsErrorPage = mayGetErrorPage && isOpen();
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
            close();
        } else {
            page.start();
        }
    }

    /** Settles the record, and only then sends the response. */
    void respond(boolean isAsync) throws IOException {
        if (!response.isStarted()) {
            return;
        }
        if (hasAnswer() && thrown == null) {
            // The method did not run, so even the later headers come from outside.
            response.keepHeaders();
        }
        if (isOpen() && isAsync) {
            answer = report(Problem.UNSTORABLE, IdemException.invalid("the response is asynchronous"));
        } else if (isOpen() && isReleased()) {
            attempt.abort();
        } else if (isOpen() && mayGetErrorPage && response.needsErrorPage()) {
            awaitsErrorPage = true;
            errorStatus = response.getStatus();
        } else if (isOpen()) {
            answer = store(response::toStored);
        }
        if (answer == null && response.isTooLarge()) {
            answer = report(Problem.UNSTORABLE, IdemException.invalid("the response exceeds 1 MiB"));
        }
        if (answer == null) {
            response.send();
        } else {
            response.sendInstead(answer);
        }
    }

    /** The application has no error page, or an outer filter has answered. Only the status is then known. */
    void endWithoutErrorPage() {
        try {
            if (isOpen() && isReleased()) {
                attempt.abort();
            } else if (isOpen() && response.getStatus() == errorStatus) {
                store(() -> new StoredResponse(errorStatus, List.of(), new byte[0]));
            }
        } finally {
            close();
        }
    }

    /** A resolver's value says that the attempt took effect, so its status releases nothing. */
    private boolean isReleased() {
        return releaseStatus.contains(response.getStatus()) && !attempt.isResolved();
    }

    /** Completes the record if the response is a result. Returns the response to send instead, or null. */
    private StoredResponse store(Supplier<StoredResponse> rendered) {
        int status = response.getStatus();
        boolean isRefusal = status / 100 == 4 && !TRANSIENT.contains(status);
        if (thrown != null && !isRefusal) {
            return null;
        }
        if (hasRolledBack && status < 400) {
            return report(Problem.ROLLED_BACK, null);
        }
        try {
            StoredResponse stored = rendered.get();
            boolean isStored = attempt.complete(stored);
            if (attempt.isResolved()) {
                // Another worker can settle the record first. The next retry then gets that outcome.
                return isStored ? stored.asReplay() : Problem.PENDING.response();
            }
            return isStored ? null : report(Problem.COMPLETION_REFUSED, null);
        } catch (IdemException e) {
            boolean isUnsettled = e.kind() == IdemException.Kind.UNSETTLED;
            if (attempt.isResolved()) {
                LOG.warn("The resolver's response was not stored.", e);
                return (isUnsettled ? Problem.STORE_UNAVAILABLE : Problem.ABANDONED).response();
            }
            return report(isUnsettled ? Problem.COMPLETION_UNKNOWN : Problem.UNSTORABLE, e);
        }
    }

    private static StoredResponse report(Problem problem, Throwable cause) {
        StoredResponse document = problem.response();
        if (document.status() >= 500 || cause != null) {
            LOG.warn("A covered request failed with " + problem + ".", cause);
        }
        return document;
    }

    void close() {
        if (attempt != null) {
            attempt.close();
        }
    }
}

package io.idemd.spring;

import io.idemd.Call;
import io.idemd.Fingerprints;
import io.idemd.HttpAttempt;
import io.idemd.IdemException;
import io.idemd.NoEffectException;
import io.idemd.Outcome;
import io.micrometer.observation.Observation;
import jakarta.servlet.http.HttpServletRequest;
import java.security.Principal;
import java.time.Instant;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.TreeMap;
import java.util.regex.Pattern;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.beans.BeanWrapper;
import org.springframework.beans.PropertyAccessorFactory;
import org.springframework.core.ResolvableType;
import org.springframework.http.HttpEntity;
import org.springframework.util.Assert;
import org.springframework.util.ObjectUtils;
import org.springframework.util.StringUtils;
import org.springframework.web.bind.annotation.RequestMethod;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;
import org.springframework.web.context.request.async.DeferredResult;
import org.springframework.web.context.request.async.WebAsyncTask;
import org.springframework.web.servlet.HandlerMapping;
import org.springframework.web.servlet.mvc.method.annotation.ResponseBodyEmitter;
import org.springframework.web.servlet.mvc.method.annotation.StreamingResponseBody;

/** The additional rules for a covered method of a Spring MVC controller. */
final class Controllers {
    private static final String KEY_HEADER = "Idempotency-Key";
    private static final Pattern KEY = Pattern.compile("[!-~]{1,255}");

    /** Two identity providers can use one subject. These are properties of Spring Security's tokens. */
    private static final List<String> ISSUERS = List.of(
            "tokenAttributes[iss]",
            "authorizedClientRegistrationId",
            "relyingPartyRegistrationId",
            "principal.relyingPartyRegistrationId");

    private Controllers() {}

    static void checkResult(ResolvableType result) {
        Signatures.checkFinished(result.toClass());
        Signatures.checkFinished(result.as(HttpEntity.class).getGeneric().toClass());
    }

    static boolean isAsynchronous(Class<?> type) {
        return Signatures.isAny(
                type, DeferredResult.class, WebAsyncTask.class, ResponseBodyEmitter.class, StreamingResponseBody.class);
    }

    static Object invoke(CoveredMethod method, MethodInvocation invocation) throws Throwable {
        var attributes = (ServletRequestAttributes) RequestContextHolder.currentRequestAttributes();
        HttpServletRequest request = attributes.getRequest();
        Exchange exchange = Exchange.require(request);
        exchange.enter();
        Object[] arguments = invocation.getArguments();
        String givenKey = method.hasKey() ? method.key(arguments) : request.getHeader(KEY_HEADER);
        if (givenKey == null && !method.route().isKeyRequired()) {
            return runUnprotected(method, invocation, exchange);
        }
        String name = routeName(method, request);
        Observation.Scope inSpan = exchange.start(name).openScope();
        try (inSpan) {
            Principal user = request.getUserPrincipal();
            reject(user == null || !StringUtils.hasText(user.getName()), Problem.UNAUTHENTICATED, exchange);
            String key = clientKey(givenKey, request, exchange);
            Call<Object> call = method.call(
                    storedKey(method, arguments, user, key, exchange),
                    fingerprint(method, arguments, request, exchange));
            call = withCreatedAt(method, method.withResolver(call, key, user, arguments), arguments, exchange);
            call = method.withLabel(call, name, arguments);

            var attempt = new HttpAttempt(method.executor(), call, () -> exchange.countRunAgain(name));
            String stored = attempt.storedKey();
            // Without a scope, the stored key ends with the client's key, which the log must not have.
            String loggedKey =
                    method.route().scope() == null ? stored.substring(0, stored.length() - key.length()) : stored;
            Object pattern = request.getAttribute(HandlerMapping.BEST_MATCHING_PATTERN_ATTRIBUTE);
            exchange.begin(attempt, method.route(), loggedKey, Objects.toString(pattern, method.name()));
            return run(method, invocation, attempt, exchange);
        }
    }

    /** A mapping can accept any verb, and a client that invents verbs must not create a name and a timer with each. */
    static String routeName(CoveredMethod method, HttpServletRequest request) {
        String pattern = Objects.toString(request.getAttribute(HandlerMapping.BEST_MATCHING_PATTERN_ATTRIBUTE), "");
        String verb = RequestMethod.resolve(request.getMethod()) == null ? "UNKNOWN" : request.getMethod();
        return HttpAttempt.nameOf(method.name() + " " + verb + (pattern.isEmpty() ? "" : " " + pattern));
    }

    /** The handler gets random ids, and the application renders the same errors as for a request with a key. */
    private static Object runUnprotected(CoveredMethod method, MethodInvocation invocation, Exchange exchange)
            throws Throwable {
        Call<Object> call = method.call(exchange.randomKey(), List.of());
        try {
            return Idempotency.run(name -> method.executor().derive(call, name), invocation::proceed);
        } catch (NoEffectException e) {
            exchange.noteThrown(Objects.requireNonNullElse(e.getCause(), e));
            throw exchange.thrown();
        }
    }

    private static Object run(CoveredMethod method, MethodInvocation invocation, HttpAttempt attempt, Exchange exchange)
            throws Throwable {
        Outcome<Object> outcome;
        try {
            outcome = attempt.begin(() -> {
                try {
                    return Transactions.watch(
                            () -> method.proceed(invocation, attempt::derive), exchange::noteRollback);
                } catch (Throwable e) {
                    exchange.noteThrown(e);
                    throw e;
                }
            });
        } catch (Throwable e) {
            if (attempt.hadNoEffect()) {
                exchange.noteNoEffect();
            }
            // After the error of a nested operation, "the handler did not run" would be false.
            throw e != exchange.thrown() && e instanceof IdemException own ? translate(own, exchange) : e;
        }
        return switch (outcome) {
            case Outcome.Executed<Object> executed -> executed.value();
            case Outcome.Replayed<Object> replayed -> throw exchange.replay((StoredResponse) replayed.value());
            case Outcome.Pending<Object> _ -> throw exchange.answer(Problem.PENDING);
            case Outcome.Abandoned<Object> abandoned ->
                throw exchange.answer(abandoned.forgotten() ? Problem.FORGOTTEN : Problem.ABANDONED);
            case Outcome.Conflict<Object> _ -> throw exchange.answer(Problem.CONFLICT);
        };
    }

    /** Returns the key without the prefix. idemctl computes both forms, and a change would let retries run again. */
    private static String storedKey(
            CoveredMethod method, Object[] arguments, Principal user, String key, Exchange exchange) {
        String issuer = issuer(user);
        if (method.route().scope() == null) {
            return method.name() + ":" + Fingerprints.digest(List.of(issuer, user.getName())) + ":" + key;
        }
        String scope = Objects.toString(method.route().scope().evaluate(arguments), "");
        reject(scope.isEmpty(), Problem.SCOPE_INVALID, exchange);
        String authenticationType = "";
        return "{"
                + new FieldHash()
                        .add(method.name(), authenticationType, issuer, user.getName(), scope, key)
                        .hex() + "}";
    }

    private static List<Object> fingerprint(
            CoveredMethod method, Object[] arguments, HttpServletRequest request, Exchange exchange) {
        List<Object> fingerprint = method.fingerprint(arguments);
        // One name under two kinds of login may be one user or two. A conflict is safe in both cases.
        Collections.addAll(
                fingerprint,
                request.getUserPrincipal().getClass().getSimpleName(),
                request.getMethod(),
                request.getRequestURI(),
                request.getQueryString());
        new TreeMap<>(request.getParameterMap())
                .forEach((name, values) -> fingerprint.add(List.of(name, Arrays.asList(values))));
        if (method.route().comparesBody()) {
            RawBody body = exchange.body();
            reject(body.problem() != null, body.problem(), exchange);
            if (body.digest() != null) {
                fingerprint.add(body.digest());
            }
        }
        return fingerprint;
    }

    private static Call<Object> withCreatedAt(
            CoveredMethod method, Call<Object> call, Object[] arguments, Exchange exchange) {
        if (!method.hasCreatedAt()) {
            return call;
        }
        Instant createdAt = method.createdAt(arguments);
        try {
            return call.createdAt(createdAt);
        } catch (IdemException e) {
            throw exchange.answer(Problem.CREATED_AT_INVALID);
        }
    }

    private static String issuer(Principal user) {
        BeanWrapper token = PropertyAccessorFactory.forBeanPropertyAccess(user);
        Object details = property(token, "principal");
        // Spring Security falls back to toString(). That of Object gives each retry another key.
        Assert.state(
                details == null || !user.getName().equals(ObjectUtils.identityToString(details)),
                "The authenticated principal has no stable name. Let its class implement java.security.Principal.");
        return ISSUERS.stream()
                .map(path -> property(token, path))
                .filter(Objects::nonNull)
                .map(Object::toString)
                .findFirst()
                .orElse("");
    }

    private static Object property(BeanWrapper token, String path) {
        return token.isReadableProperty(path) ? token.getPropertyValue(path) : null;
    }

    private static String clientKey(String given, HttpServletRequest request, Exchange exchange) {
        reject(given == null, Problem.KEY_MISSING, exchange);
        // Spring joins repeated headers with commas, which would give a new key.
        reject(Collections.list(request.getHeaders(KEY_HEADER)).size() > 1, Problem.KEY_REPEATED, exchange);
        boolean isQuoted = given.length() > 1 && given.startsWith("\"") && given.endsWith("\"");
        String key = isQuoted ? given.substring(1, given.length() - 1).replaceAll("\\\\([\"\\\\])", "$1") : given;
        reject(key.isEmpty(), Problem.KEY_EMPTY, exchange);
        reject(!KEY.matcher(key).matches(), Problem.KEY_INVALID, exchange);
        return key;
    }

    private static Throwable translate(IdemException error, Exchange exchange) {
        return switch (error.kind()) {
            case NO_EFFECT, HOLD_LOST -> {
                // The application renders the original error.
                exchange.noteThrown(Objects.requireNonNullElse(error.getCause(), error));
                yield exchange.thrown();
            }
            case STORE, KEY_UNAVAILABLE -> exchange.answer(Problem.STORE_UNAVAILABLE, error);
            case ABANDONED -> exchange.answer(error.forgotten() ? Problem.FORGOTTEN : Problem.ABANDONED, error);
            case UNDECODABLE, KEY_DESTROYED -> exchange.answer(Problem.MALFORMED_ENVELOPE, error);
            default -> error;
        };
    }

    private static void reject(boolean condition, Problem problem, Exchange exchange) {
        if (condition) {
            throw exchange.answer(problem);
        }
    }
}

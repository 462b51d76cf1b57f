package io.idemd.spring;

import io.idemd.Call;
import io.idemd.Fingerprints;
import io.idemd.HttpAttempt;
import io.idemd.IdemException;
import io.idemd.Outcome;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.Part;
import java.io.InputStream;
import java.io.Reader;
import java.lang.reflect.Method;
import java.security.Principal;
import java.time.Instant;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.TreeMap;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.beans.BeanWrapper;
import org.springframework.beans.PropertyAccessorFactory;
import org.springframework.core.MethodParameter;
import org.springframework.core.ResolvableType;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.AnnotatedMethod;
import org.springframework.http.HttpEntity;
import org.springframework.util.Assert;
import org.springframework.util.ObjectUtils;
import org.springframework.util.StringUtils;
import org.springframework.web.bind.annotation.ModelAttribute;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestMapping;
import org.springframework.web.bind.annotation.RequestPart;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;
import org.springframework.web.context.request.async.DeferredResult;
import org.springframework.web.context.request.async.WebAsyncTask;
import org.springframework.web.multipart.MultipartFile;
import org.springframework.web.multipart.MultipartRequest;
import org.springframework.web.service.annotation.HttpExchange;
import org.springframework.web.servlet.mvc.method.annotation.ResponseBodyEmitter;
import org.springframework.web.servlet.mvc.method.annotation.StreamingResponseBody;

/** The additional rules for a covered method of a Spring MVC controller. */
final class Controllers {
    private static final Pattern KEY = Pattern.compile("[!-~]{1,255}");

    /** Two identity providers can use one subject. These are properties of Spring Security's tokens. */
    private static final List<String> ISSUERS = List.of(
            "tokenAttributes[iss]",
            "authorizedClientRegistrationId",
            "relyingPartyRegistrationId",
            "principal.relyingPartyRegistrationId");

    private Controllers() {}

    static void check(Method method, ResolvableType result, List<KeyExpression> fingerprint) {
        Assert.isTrue(
                AnnotatedElementUtils.hasAnnotation(method, RequestMapping.class)
                        || AnnotatedElementUtils.hasAnnotation(method, HttpExchange.class),
                "The controller's method has no request mapping, so its user is unknown. Move it to a service.");
        Signatures.checkFinished(result.toClass());
        Signatures.checkFinished(result.as(HttpEntity.class).getGeneric().toClass());
        for (MethodParameter parameter : new AnnotatedMethod(method).getMethodParameters()) {
            int index = parameter.getParameterIndex();
            boolean isBody = isBody(ResolvableType.forMethodParameter(parameter))
                    || Stream.of(RequestBody.class, RequestPart.class, ModelAttribute.class)
                            .anyMatch(parameter::hasParameterAnnotation);
            Assert.isTrue(
                    !isBody || fingerprint.stream().anyMatch(part -> part.reads(index)),
                    "The fingerprint omits the body #p" + index
                            + ", so another request would get this result. List the body's values.");
        }
    }

    private static boolean isBody(ResolvableType type) {
        return Stream.concat(Stream.of(type, type.getComponentType()), Stream.of(type.getGenerics()))
                .anyMatch(each -> Signatures.isAny(
                        each.toClass(),
                        HttpEntity.class,
                        MultipartFile.class,
                        MultipartRequest.class,
                        Part.class,
                        InputStream.class,
                        Reader.class));
    }

    static boolean isAsynchronous(Class<?> type) {
        return Signatures.isAny(
                type, DeferredResult.class, WebAsyncTask.class, ResponseBodyEmitter.class, StreamingResponseBody.class);
    }

    static Object invoke(CoveredMethod method, MethodInvocation invocation) throws Throwable {
        var attributes = (ServletRequestAttributes) RequestContextHolder.currentRequestAttributes();
        HttpServletRequest request = attributes.getRequest();
        Exchange exchange = Exchange.of(request);
        Assert.state(
                exchange != null,
                "The request did not pass the IdempotencyFilter, which stores the response. With MockMvc, use"
                        + " @AutoConfigureMockMvc, or call addFilters(context.getBean(IdempotencyFilter.class)) last.");
        exchange.enter();
        var attempt = new HttpAttempt(method.executor(), call(method, invocation.getArguments(), request, exchange));
        exchange.begin(attempt, method.releaseStatus());

        Outcome<Object> outcome;
        try {
            outcome = attempt.begin(() -> {
                try {
                    return Transactions.watch(
                            () -> method.proceed(invocation, attempt::derive, listed -> {}), exchange::noteRollback);
                } catch (Throwable e) {
                    exchange.noteThrown(e);
                    throw e;
                }
            });
        } catch (IdemException e) {
            // After the error of a nested operation, "the handler did not run" would be false.
            throw e == exchange.thrown() ? e : translate(e, exchange);
        }
        if (outcome instanceof Outcome.Executed<Object> executed) {
            return executed.value();
        }
        if (outcome instanceof Outcome.Replayed<Object> replayed) {
            throw exchange.answer(((StoredResponse) replayed.value()).asReplay());
        }
        if (outcome instanceof Outcome.Abandoned<Object> abandoned) {
            throw exchange.answer(abandoned.forgotten() ? Problem.FORGOTTEN : Problem.ABANDONED, null);
        }
        throw exchange.answer(outcome instanceof Outcome.Pending ? Problem.PENDING : Problem.CONFLICT, null);
    }

    private static Call<Object> call(
            CoveredMethod method, Object[] arguments, HttpServletRequest request, Exchange exchange) {
        Principal user = request.getUserPrincipal();
        reject(user == null || !StringUtils.hasText(user.getName()), Problem.UNAUTHENTICATED, exchange);
        String key = clientKey(method.key(arguments), request, exchange);
        List<Object> fingerprint = method.fingerprint(arguments);
        // One name under two kinds of login may be one user or two. A conflict is safe in both cases.
        Collections.addAll(
                fingerprint,
                user.getClass().getSimpleName(),
                request.getMethod(),
                request.getRequestURI(),
                request.getQueryString());
        new TreeMap<>(request.getParameterMap())
                .forEach((name, values) -> fingerprint.add(List.of(name, Arrays.asList(values))));

        Call<Object> call =
                method.withResolver(method.call(digest(user) + ":" + key, fingerprint), key, user, arguments);
        if (!method.hasCreatedAt()) {
            return call;
        }
        Instant createdAt = method.createdAt(arguments);
        try {
            return call.createdAt(createdAt);
        } catch (IdemException e) {
            throw exchange.answer(Problem.CREATED_AT_INVALID, null);
        }
    }

    private static String digest(Principal user) {
        BeanWrapper token = PropertyAccessorFactory.forBeanPropertyAccess(user);
        Object details = property(token, "principal");
        // Spring Security falls back to toString(). That of Object gives each retry another key.
        Assert.state(
                details == null || !user.getName().equals(ObjectUtils.identityToString(details)),
                "The authenticated principal has no stable name. Let its class implement java.security.Principal.");
        String issuer = ISSUERS.stream()
                .map(path -> property(token, path))
                .filter(Objects::nonNull)
                .map(Object::toString)
                .findFirst()
                .orElse("");
        return Fingerprints.digest(List.of(issuer, user.getName()));
    }

    private static Object property(BeanWrapper token, String path) {
        return token.isReadableProperty(path) ? token.getPropertyValue(path) : null;
    }

    private static String clientKey(String given, HttpServletRequest request, Exchange exchange) {
        reject(given == null, Problem.KEY_MISSING, exchange);
        // Spring joins repeated headers with commas, which would give a new key.
        reject(Collections.list(request.getHeaders("Idempotency-Key")).size() > 1, Problem.KEY_REPEATED, exchange);
        boolean isQuoted = given.length() > 1 && given.startsWith("\"") && given.endsWith("\"");
        String key = isQuoted ? given.substring(1, given.length() - 1).replaceAll("\\\\([\"\\\\])", "$1") : given;
        reject(key.isEmpty(), Problem.KEY_EMPTY, exchange);
        reject(!KEY.matcher(key).matches(), Problem.KEY_INVALID, exchange);
        return key;
    }

    private static Throwable translate(IdemException error, Exchange exchange) {
        return switch (error.kind()) {
            case NO_EFFECT -> {
                // The key is free, and the application renders the original error.
                exchange.noteThrown(Objects.requireNonNullElse(error.getCause(), error));
                yield exchange.thrown();
            }
            case STORE, KEY_UNAVAILABLE -> exchange.answer(Problem.STORE_UNAVAILABLE, error);
            case ABANDONED -> exchange.answer(error.forgotten() ? Problem.FORGOTTEN : Problem.ABANDONED, error);
            case UNDECODABLE, KEY_DESTROYED -> exchange.answer(Problem.MALFORMED_ENVELOPE, error);
            case HOLD_LOST -> exchange.answer(Problem.HOLD_ENDED, error);
            default -> error;
        };
    }

    private static void reject(boolean condition, Problem problem, Exchange exchange) {
        if (condition) {
            throw exchange.answer(problem, null);
        }
    }
}

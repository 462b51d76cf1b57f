package io.idemd.spring;

import io.idemd.Call;
import io.idemd.Fingerprints;
import io.idemd.IdemException;
import io.idemd.Outcome;
import jakarta.servlet.ServletResponse;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.Part;
import java.io.InputStream;
import java.io.OutputStream;
import java.io.Reader;
import java.io.Writer;
import java.lang.reflect.Method;
import java.security.Principal;
import java.time.Instant;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.TreeMap;
import java.util.concurrent.atomic.AtomicReference;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.beans.BeanUtils;
import org.springframework.beans.BeanWrapper;
import org.springframework.beans.PropertyAccessorFactory;
import org.springframework.core.MethodParameter;
import org.springframework.core.ResolvableType;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.AnnotatedMethod;
import org.springframework.http.HttpEntity;
import org.springframework.http.HttpHeaders;
import org.springframework.http.ResponseEntity;
import org.springframework.ui.Model;
import org.springframework.util.Assert;
import org.springframework.util.ReflectionUtils;
import org.springframework.util.StringUtils;
import org.springframework.web.bind.annotation.ModelAttribute;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestMapping;
import org.springframework.web.bind.annotation.RequestPart;
import org.springframework.web.bind.annotation.ResponseBody;
import org.springframework.web.context.request.NativeWebRequest;
import org.springframework.web.context.request.RequestContextHolder;
import org.springframework.web.context.request.ServletRequestAttributes;
import org.springframework.web.multipart.MultipartFile;
import org.springframework.web.multipart.MultipartRequest;
import org.springframework.web.service.annotation.HttpExchange;
import org.springframework.web.servlet.ModelAndView;
import org.springframework.web.servlet.View;

/** The additional rules for a covered method of a Spring MVC controller. */
final class Controllers {
    private static final Pattern KEY = Pattern.compile("[!-~]{1,128}");

    /** Two identity providers can use one subject. These are properties of Spring Security's tokens. */
    private static final List<String> ISSUERS = List.of(
            "tokenAttributes[iss]",
            "authorizedClientRegistrationId",
            "relyingPartyRegistrationId",
            "principal.relyingPartyRegistrationId");

    private Controllers() {}

    static void check(Method method, Class<?> type) {
        Assert.isTrue(
                AnnotatedElementUtils.hasAnnotation(method, RequestMapping.class)
                        || AnnotatedElementUtils.hasAnnotation(method, HttpExchange.class),
                "The controller's method has no request mapping, so its user is unknown. Move it to a service.");
        Class<?> result = method.getReturnType();
        boolean hasBody = AnnotatedElementUtils.hasAnnotation(method, ResponseBody.class)
                || AnnotatedElementUtils.hasAnnotation(type, ResponseBody.class);
        Assert.isTrue(
                result == ResponseEntity.class
                        || hasBody
                                && !isAny(
                                        result,
                                        ModelAndView.class,
                                        View.class,
                                        Model.class,
                                        HttpEntity.class,
                                        HttpHeaders.class),
                "The starter cannot replay a view or bare headers. Return a response body or a ResponseEntity.");
        for (Class<?> parameter : method.getParameterTypes()) {
            Assert.isTrue(
                    !isAny(parameter, ServletResponse.class, OutputStream.class, Writer.class, NativeWebRequest.class),
                    "The method can write to the servlet response, which a replay would omit."
                            + " Return a ResponseEntity.");
        }
        ReflectionUtils.doWithFields(
                type,
                field -> Assert.isTrue(
                        !isAny(field.getType(), ServletResponse.class),
                        "The controller can write to the servlet response through the field " + field.getName()
                                + ". Remove that field."));
    }

    static void checkBodies(Method method, List<KeyExpression> fingerprint) {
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
                .anyMatch(each -> isAny(
                        each.toClass(),
                        HttpEntity.class,
                        MultipartFile.class,
                        MultipartRequest.class,
                        Part.class,
                        InputStream.class,
                        Reader.class));
    }

    private static boolean isAny(Class<?> type, Class<?>... supertypes) {
        return Arrays.stream(supertypes).anyMatch(supertype -> supertype.isAssignableFrom(type));
    }

    static Object invoke(CoveredMethod method, MethodInvocation invocation) throws Throwable {
        var exchange = (ServletRequestAttributes) RequestContextHolder.currentRequestAttributes();
        HttpServletRequest request = exchange.getRequest();
        Principal user = request.getUserPrincipal();
        Object[] arguments = invocation.getArguments();
        String key = digest(user) + ":" + clientKey(method.key(arguments), request);
        List<Object> fingerprint = method.fingerprint(arguments);
        // One name under two kinds of login may be one user or two. A conflict is safe in both cases.
        Collections.addAll(
                fingerprint,
                user.getClass().getSimpleName(),
                request.getServerName().toLowerCase(Locale.ROOT),
                request.getMethod(),
                request.getRequestURI(),
                request.getQueryString());
        new TreeMap<>(request.getParameterMap())
                .forEach((name, values) -> fingerprint.add(List.of(name, Arrays.asList(values))));

        Call<Object> call = method.call(key, fingerprint, arguments);
        if (method.hasCreatedAt()) {
            call = withCreatedAt(call, method.createdAt(arguments));
        }

        var nested = new AtomicReference<IdemException>();
        Outcome<Object> outcome;
        try {
            outcome = method.executor().execute(call, () -> {
                try {
                    return CoveredMethod.proceed(invocation);
                } catch (IdemException e) {
                    nested.set(e);
                    throw e;
                }
            });
        } catch (IdemException e) {
            // After the error of a nested operation, "the handler did not run" would be false.
            throw e == nested.get() ? e : translate(e);
        }
        if (outcome instanceof Outcome.Replayed<Object> replayed) {
            if (exchange.getResponse() != null) {
                exchange.getResponse().setHeader("Idempotent-Replayed", "true");
            }
            return replayed.value();
        }
        if (outcome instanceof Outcome.Executed<Object> executed) {
            reject(!executed.stored(), Problem.COMPLETION_REFUSED);
            return executed.value();
        }
        reject(outcome instanceof Outcome.Pending, Problem.PENDING);
        reject(outcome instanceof Outcome.Abandoned<Object> abandoned && abandoned.forgotten(), Problem.FORGOTTEN);
        reject(outcome instanceof Outcome.Abandoned, Problem.ABANDONED);
        throw new Problem.Failure(Problem.CONFLICT, null);
    }

    private static Call<Object> withCreatedAt(Call<Object> call, Instant createdAt) {
        try {
            return call.createdAt(createdAt);
        } catch (IdemException e) {
            throw new Problem.Failure(Problem.CREATED_AT_INVALID, e);
        }
    }

    private static String digest(Principal user) {
        reject(user == null || !StringUtils.hasText(user.getName()), Problem.UNAUTHENTICATED);
        BeanWrapper token = PropertyAccessorFactory.forBeanPropertyAccess(user);
        Object details = property(token, "principal");
        // Spring Security falls back to toString(), which can change with each request.
        boolean isPlain =
                details == null || details instanceof Principal || BeanUtils.isSimpleValueType(details.getClass());
        Assert.state(
                isPlain || !user.getName().equals(details.toString()),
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

    private static String clientKey(String given, HttpServletRequest request) {
        reject(given == null, Problem.KEY_MISSING);
        // Spring joins repeated headers with commas, which would give a new key.
        reject(Collections.list(request.getHeaders("Idempotency-Key")).size() > 1, Problem.KEY_REPEATED);
        boolean isQuoted = given.length() > 1 && given.startsWith("\"") && given.endsWith("\"");
        String key = isQuoted ? given.substring(1, given.length() - 1).replaceAll("\\\\([\"\\\\])", "$1") : given;
        reject(key.isEmpty(), Problem.KEY_EMPTY);
        reject(!KEY.matcher(key).matches(), Problem.KEY_INVALID);
        return key;
    }

    private static RuntimeException translate(IdemException error) {
        return switch (error.kind()) {
            case STORE, KEY_UNAVAILABLE -> new Problem.Failure(Problem.STORE_UNAVAILABLE, error);
            case ABANDONED -> new Problem.Failure(error.forgotten() ? Problem.FORGOTTEN : Problem.ABANDONED, error);
            case UNSETTLED -> new Problem.Failure(Problem.COMPLETION_UNKNOWN, error);
            case UNDECODABLE, KEY_DESTROYED -> new Problem.Failure(Problem.MALFORMED_ENVELOPE, error);
            case UNSTORABLE -> new Problem.Failure(Problem.UNSTORABLE, error);
            case HOLD_LOST -> new Problem.Failure(Problem.HOLD_ENDED, error);
            default -> error;
        };
    }

    private static void reject(boolean condition, Problem problem) {
        if (condition) {
            throw new Problem.Failure(problem, null);
        }
    }
}

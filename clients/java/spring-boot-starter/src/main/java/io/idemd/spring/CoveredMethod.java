package io.idemd.spring;

import io.idemd.Call;
import io.idemd.Codec;
import io.idemd.Fingerprints;
import io.idemd.IdemException;
import io.idemd.IdemExecutor;
import io.idemd.MemoryStore;
import io.idemd.NoEffectException;
import io.idemd.Resolver;
import io.idemd.SweepReport;
import java.lang.reflect.Method;
import java.security.Principal;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.function.UnaryOperator;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.aop.support.AopUtils;
import org.springframework.aop.support.StaticMethodMatcherPointcut;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.core.ResolvableType;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.env.Environment;
import org.springframework.stereotype.Controller;
import org.springframework.transaction.TransactionException;
import org.springframework.util.Assert;
import org.springframework.util.ClassUtils;
import org.springframework.util.StringUtils;

/** The pointcut and the advice of one annotated method. The constructor checks the declaration. */
final class CoveredMethod extends StaticMethodMatcherPointcut implements MethodInterceptor {
    static final boolean HAS_MVC = ClassUtils.isPresent(
            "org.springframework.web.servlet.DispatcherServlet", CoveredMethod.class.getClassLoader());

    private static final String ENTERED = CoveredMethod.class.getName() + ".entered";

    /** The innermost advice, which notes that the method's body begins. */
    static final MethodInterceptor ENTRY = invocation -> {
        ((ProxyMethodInvocation) invocation).setUserAttribute(ENTERED, true);
        return invocation.proceed();
    };

    private final Method method;
    private final Class<?> type;
    private final ConfigurableListableBeanFactory beans;
    private final Idempotent annotation;
    /** Null selects the header of a request. */
    private final KeyExpression key;

    private final List<KeyExpression> fingerprint;
    private final KeyExpression note;
    private final TimeExpression createdAt;
    private final Boolean keepUnresolved;
    private final Duration hold;
    private final Duration retention;
    private final Duration renewFor;
    private final Duration repeatFor;
    private final ResolvableType result;
    /** Null unless the method is a controller's. */
    private final Route route;

    private volatile Prepared prepared;

    private record Prepared(IdemExecutor executor, Codec<Object> codec) {}

    CoveredMethod(Method method, Class<?> type, ConfigurableListableBeanFactory beans) {
        this.method = method;
        this.type = type;
        this.beans = beans;
        var merged = IdempotentMethods.annotation(method);
        Assert.isTrue(
                merged.isPresent(),
                "The method's class does not implement the annotated interface."
                        + " Override the method in the bean's class.");
        var annotated = (Method) merged.getSource();
        annotation = merged.synthesize();
        // With colons, the name "a:b" and the key "c" would equal the name "a" and the key "b:c".
        Assert.isTrue(name().matches("[A-Za-z0-9_.-]{1,64}"), "The name must have 1 to 64 characters of A-Za-z0-9_.-");
        key = annotation.key().isEmpty()
                ? null
                : new KeyExpression(annotation.key(), annotated, type, beans)
                        .checkInput()
                        .checkTypes();
        boolean isFingerprintUnset = List.of(annotation.fingerprint()).equals(List.of(""));
        fingerprint = Arrays.stream(isFingerprintUnset ? new String[0] : annotation.fingerprint())
                .map(text -> new KeyExpression(text, annotated, type, beans)
                        .checkInput()
                        .checkTypes())
                .toList();
        Assert.isTrue(
                fingerprint.stream().noneMatch(KeyExpression::isJoined),
                "The fingerprint uses +. List its values separately.");
        note = annotation.note().isEmpty()
                ? null
                : new KeyExpression(annotation.note(), annotated, type, beans).checkTypes();
        createdAt = annotation.createdAt().isEmpty()
                ? null
                : new TimeExpression(annotation.createdAt(), annotated, type, beans);
        hold = duration("hold", annotation.hold());
        retention = duration("retention", annotation.retention());
        renewFor = duration("renewFor", annotation.renewFor());
        repeatFor = duration("repeatFor", annotation.repeatFor());
        result = method.getReturnType() == void.class
                ? ResolvableType.forClass(Void.class)
                : ResolvableType.forMethodReturnType(method, type);
        Signatures.checkMethod(method, type);
        if (annotation.checkSelfCalls()) {
            SelfCalls.reject(method, type);
        }
        keepUnresolved = keepUnresolved(annotation.keepUnresolved());
        if (AnnotatedElementUtils.hasAnnotation(type, Controller.class)) {
            Assert.isTrue(HAS_MVC, "The starter protects only Spring MVC's controllers. Move the method to a service.");
            Assert.isTrue(renewFor == null, "A controller has a fixed hold. Remove renewFor, and set a longer hold.");
            Controllers.checkResult(result);
            MethodSecurity.checkController(method, type);
            KeyExpression scope = annotation.scope().isEmpty()
                    ? null
                    : new KeyExpression(annotation.scope(), annotated, type, beans).checkTypes();
            route = Route.of(method, annotation, scope, fingerprint);
        } else {
            Assert.isTrue(key != null, "The method needs a key, because only a controller has a default.");
            Assert.isTrue(annotation.keyRequired(), "keyRequired = false needs a controller.");
            Assert.isTrue(annotation.scope().isEmpty(), "scope needs a controller. Add the tenant to the key instead.");
            Assert.isTrue(annotation.releaseStatus().length == 0, "releaseStatus needs a controller.");
            route = null;
            Signatures.checkValue(result);
            if (isFingerprintUnset) {
                checkKeyHasAllParameters();
            }
        }
    }

    private void checkKeyHasAllParameters() {
        for (int index = 0; index < method.getParameterCount(); index++) {
            Assert.isTrue(
                    key.hasWhole(index),
                    "The key omits the parameter #p" + index
                            + " or a part of it, so a call with another value would get this result."
                            + " Set a fingerprint, or write fingerprint = {} if the key alone identifies the call.");
        }
    }

    /** Null selects the executor's option. */
    private Boolean keepUnresolved(String text) {
        if (text.isEmpty()) {
            return null;
        }
        String value = String.valueOf(beans.resolveEmbeddedValue(text));
        Assert.isTrue(value.matches("true|false"), "keepUnresolved must be true or false.");
        return Boolean.valueOf(value);
    }

    private Duration duration(String attribute, String text) {
        if (text.isEmpty()) {
            return null;
        }
        String value = String.valueOf(beans.resolveEmbeddedValue(text));
        IdemdProperties.requireUnit(attribute, value);
        try {
            return DurationStyle.detectAndParse(value);
        } catch (IllegalArgumentException e) {
            throw new IllegalArgumentException(attribute + " must be a duration such as 90s.", e);
        }
    }

    /** Gets the other beans at the end of the start, or at an earlier call. A repeat is harmless. */
    void prepare() {
        if (prepared != null) {
            return;
        }
        var executor = beans.getBean(IdemdAutoConfiguration.EXECUTOR, IdemExecutor.class);
        checkResolver();
        checkOptions();
        prepared = new Prepared(
                executor,
                route != null
                        ? StoredResponse.CODEC
                        : JsonCodecs.of(result.getType(), method.getDeclaringClass(), type, beans));
    }

    private void checkResolver() {
        String bean = annotation.resolver();
        if (!bean.isEmpty()) {
            Assert.isTrue(
                    beans.containsBean(bean) && beans.isTypeMatch(bean, IdempotentResolver.class),
                    "The resolver '" + bean + "' must be an IdempotentResolver bean.");
        }
    }

    /** The core checks a call's options only in a call, so this method makes one in memory. */
    private void checkOptions() {
        if (hold != null
                || retention != null
                || renewFor != null
                || repeatFor != null
                || annotation.repeatable()
                || annotation.noEffectFor().length > 0
                || hasCreatedAt()) {
            try (var store = new MemoryStore();
                    var trial = IdemdProperties.bind(beans.getBean(Environment.class))
                            .executor(store)
                            .build()) {
                Call<String> call = withOptions(Call.of(name(), Codec.utf8()));
                trial.run(hasCreatedAt() ? call.createdAt(Instant.now()) : call, () -> "");
            } catch (IdemException e) {
                Assert.isTrue(e.kind() != IdemException.Kind.INVALID, e.messageWithoutKey());
            }
        }
    }

    @Override
    public boolean matches(Method candidate, Class<?> targetClass) {
        return AopUtils.getMostSpecificMethod(candidate, type).equals(method);
    }

    @Override
    public Object invoke(MethodInvocation invocation) throws Throwable {
        prepare();
        if (route != null) {
            return Controllers.invoke(this, invocation);
        }
        Object[] arguments = invocation.getArguments();
        String key = key(arguments);
        // The core rejects a null or empty key as INVALID, so the name must not hide it.
        String storedKey = StringUtils.hasLength(key) ? keyStart() + key : key;
        Call<Object> labelled = withLabel(call(storedKey, fingerprint(arguments)), name(), arguments);
        Call<Object> call = withResolver(labelled, key, null, arguments);
        return executor()
                .run(
                        hasCreatedAt() ? call.createdAt(createdAt(arguments)) : call,
                        () -> proceed(invocation, name -> executor().derive(call, name)));
    }

    /** Sweeps with the method's own executor, codec and limit of repeats. */
    Stream<SweepReport<Object>> sweep(Resolver<Object> resolver) {
        prepare();
        return repeatFor == null
                ? executor().sweep(name(), prepared.codec(), resolver)
                : executor().sweep(name(), prepared.codec(), repeatFor, resolver);
    }

    /** Returns the text between the prefix and the value of a service's key. */
    String keyStart() {
        return name() + ":";
    }

    /** Runs the method. If its transaction fails to begin, the method has had no effect. */
    Object proceed(MethodInvocation invocation, UnaryOperator<String> derive) throws Throwable {
        var call = (ProxyMethodInvocation) invocation;
        call.setUserAttribute(ENTERED, false);
        try {
            return Idempotency.run(
                    derive,
                    annotation.checkRollbacks() ? call::proceed : () -> Transactions.ignoreRollbacks(call::proceed));
        } catch (TransactionException e) {
            if (!(boolean) call.getUserAttribute(ENTERED)) {
                throw new NoEffectException("the method's transaction did not begin", e);
            }
            throw e;
        }
    }

    boolean hasKey() {
        return key != null;
    }

    String key(Object[] arguments) {
        return Objects.toString(key.evaluate(arguments), null);
    }

    List<Object> fingerprint(Object[] arguments) {
        return fingerprint.stream()
                .map(part -> part.evaluate(arguments))
                .collect(Collectors.toCollection(ArrayList::new));
    }

    boolean hasCreatedAt() {
        return createdAt != null;
    }

    Instant createdAt(Object[] arguments) {
        return createdAt.evaluate(arguments);
    }

    /** Returns the call without its creation time, because a controller reports a wrong time as the client's fault. */
    Call<Object> call(String storedKey, List<Object> fingerprint) {
        Call<Object> call = withOptions(Call.of(storedKey, prepared.codec()));
        return fingerprint.isEmpty() ? call : call.fingerprint(Fingerprints.digest(fingerprint));
    }

    Call<Object> withLabel(Call<Object> call, String name, Object[] arguments) {
        Call<Object> named = call.name(name);
        return note == null ? named : named.note(Objects.toString(note.evaluate(arguments), ""));
    }

    @SuppressWarnings("unchecked")
    Call<Object> withResolver(Call<Object> call, String key, Principal user, Object[] arguments) {
        if (annotation.resolver().isEmpty()) {
            return call;
        }
        return call.resolver(attempt -> beans.getBean(annotation.resolver(), IdempotentResolver.class)
                .resolve(new AbandonedCall(attempt, key, user, arguments)));
    }

    private <T> Call<T> withOptions(Call<T> call) {
        call = keepUnresolved == null ? call : call.keepUnresolved(keepUnresolved);
        call = annotation.noEffectFor().length == 0 ? call : call.noEffectFor(annotation.noEffectFor());
        call = hold == null ? call : call.hold(hold);
        call = retention == null ? call : call.retention(retention);
        call = annotation.repeatable() ? call.repeatable() : call;
        call = repeatFor == null ? call : call.repeatFor(repeatFor);
        return renewFor == null ? call : call.renewFor(renewFor);
    }

    IdemExecutor executor() {
        return prepared.executor();
    }

    Route route() {
        return route;
    }

    String name() {
        return annotation.name();
    }

    Method method() {
        return method;
    }

    Class<?> type() {
        return type;
    }
}

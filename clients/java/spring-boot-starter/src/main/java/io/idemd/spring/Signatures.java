package io.idemd.spring;

import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Type;
import java.lang.reflect.TypeVariable;
import java.util.Arrays;
import java.util.Collection;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import org.springframework.core.ReactiveAdapterRegistry;
import org.springframework.core.ResolvableType;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.util.Assert;

/** Rejects the methods that a proxy cannot intercept, or whose result cannot be replayed. */
final class Signatures {
    /** The work of these types continues after the method returns. Most libraries are optional. */
    private static final Set<String> UNFINISHED = Set.of(
            "java.io.InputStream",
            "java.io.Reader",
            "java.util.Iterator",
            "java.util.concurrent.Callable",
            "java.util.concurrent.CompletionStage",
            "java.util.concurrent.Flow$Publisher",
            "java.util.concurrent.Future",
            "java.util.stream.BaseStream",
            "kotlin.sequences.Sequence",
            "kotlinx.coroutines.Job",
            "kotlinx.coroutines.flow.Flow",
            "org.reactivestreams.Publisher",
            "org.springframework.core.io.InputStreamSource",
            "org.springframework.web.context.request.async.DeferredResult",
            "org.springframework.web.context.request.async.WebAsyncTask",
            "org.springframework.web.servlet.mvc.method.annotation.ResponseBodyEmitter",
            "org.springframework.web.servlet.mvc.method.annotation.StreamingResponseBody");

    private Signatures() {}

    static void checkMethod(Method method, Class<?> type) {
        int modifiers = method.getModifiers() & (Modifier.PRIVATE | Modifier.STATIC | Modifier.FINAL);
        Assert.isTrue(modifiers == 0, "The method is " + Modifier.toString(modifiers) + ". Remove that modifier.");
        Assert.isTrue(!Modifier.isFinal(type.getModifiers()), "The class is final. Remove that modifier.");
        Assert.isTrue(
                !AnnotatedElementUtils.hasAnnotation(method, TransactionalEventListener.class),
                "@TransactionalEventListener runs before Spring releases the transaction."
                        + " Call the method from an @Async listener in another bean.");
        for (Class<?> parameter : method.getParameterTypes()) {
            Assert.isTrue(
                    !parameter.getName().equals("kotlin.coroutines.Continuation"),
                    "A suspending function returns before its work ends. Cover a blocking function.");
        }
    }

    static void checkResult(ResolvableType result) {
        Assert.isTrue(
                result.toClass() != Object.class,
                "The result has no declared type, so a replay cannot restore it. Declare its class.");
        checkFinished(result, new HashSet<>());
    }

    private static void checkFinished(ResolvableType result, Set<Type> seen) {
        if (!seen.add(result.getType())) {
            return;
        }
        Class<?> type = result.toClass();
        Assert.isTrue(
                !(result.getType() instanceof TypeVariable<?> && result.resolve() == null),
                "The result has an open type variable, so a replay cannot restore it. Declare its class.");
        Assert.isTrue(
                !isUnfinished(type)
                        && ReactiveAdapterRegistry.getSharedInstance().getAdapter(type) == null,
                "The method returns " + type.getSimpleName() + ", a future or a stream. Return a finished value.");
        for (ResolvableType generic : result.getGenerics()) {
            Assert.isTrue(
                    generic.toClass() != Object.class
                            || Map.class.isAssignableFrom(type)
                            || Collection.class.isAssignableFrom(type),
                    "The content of " + type.getSimpleName() + " has no declared type. Declare its class.");
            checkFinished(generic, seen);
        }
    }

    private static boolean isUnfinished(Class<?> type) {
        return type != null
                && (UNFINISHED.contains(type.getName())
                        || isUnfinished(type.getSuperclass())
                        || Arrays.stream(type.getInterfaces()).anyMatch(Signatures::isUnfinished));
    }
}

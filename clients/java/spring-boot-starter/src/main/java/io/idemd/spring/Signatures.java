package io.idemd.spring;

import java.io.InputStream;
import java.io.Reader;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Type;
import java.lang.reflect.TypeVariable;
import java.util.Collection;
import java.util.HashSet;
import java.util.Iterator;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Flow;
import java.util.concurrent.Future;
import java.util.stream.BaseStream;
import java.util.stream.Stream;
import org.springframework.core.KotlinDetector;
import org.springframework.core.ReactiveAdapterRegistry;
import org.springframework.core.ResolvableType;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.io.InputStreamSource;
import org.springframework.transaction.event.TransactionalEventListener;
import org.springframework.util.Assert;

/** Rejects the methods that a proxy cannot intercept, or whose result cannot be replayed. */
final class Signatures {
    private Signatures() {}

    static void checkMethod(Method method, Class<?> type) {
        int modifiers = method.getModifiers() & (Modifier.PRIVATE | Modifier.STATIC | Modifier.FINAL);
        Assert.isTrue(modifiers == 0, "The method is " + Modifier.toString(modifiers) + ". Remove that modifier.");
        Assert.isTrue(!Modifier.isFinal(type.getModifiers()), "The class is final. Remove that modifier.");
        Assert.isTrue(
                !AnnotatedElementUtils.hasAnnotation(method, TransactionalEventListener.class),
                "@TransactionalEventListener runs before Spring releases the transaction."
                        + " Call the method from an @Async listener in another bean.");
        Assert.isTrue(
                !KotlinDetector.isSuspendingFunction(method),
                "A suspending function returns before its work ends. Annotate a blocking function.");
    }

    /** Rejects a type whose work continues after the method has returned. */
    static void checkFinished(Class<?> type) {
        Assert.isTrue(
                !isAny(type, Callable.class, CompletionStage.class, Flow.Publisher.class, Future.class)
                        && ReactiveAdapterRegistry.getSharedInstance().getAdapter(type) == null
                        && !(CoveredMethod.HAS_MVC && Controllers.isAsynchronous(type)),
                unfinished(type));
    }

    /** Checks the result of a method whose value the starter stores as JSON. */
    static void checkValue(ResolvableType result) {
        Assert.isTrue(
                result.toClass() != Object.class,
                "The result has no declared type, so a replay cannot restore it. Declare its class.");
        checkValue(result, new HashSet<>());
    }

    private static void checkValue(ResolvableType result, Set<Type> seen) {
        if (!seen.add(result.getType())) {
            return;
        }
        Class<?> type = result.toClass();
        Assert.isTrue(
                !(result.getType() instanceof TypeVariable<?> && result.resolve() == null),
                "The result has an open type variable, so a replay cannot restore it. Declare its class.");
        checkFinished(type);
        Assert.isTrue(
                !isAny(
                        type,
                        InputStream.class,
                        InputStreamSource.class,
                        Reader.class,
                        Iterator.class,
                        BaseStream.class),
                unfinished(type));
        for (ResolvableType generic : result.getGenerics()) {
            Assert.isTrue(
                    generic.toClass() != Object.class || isAny(type, Map.class, Collection.class),
                    "The content of " + type.getSimpleName() + " has no declared type. Declare its class.");
            checkValue(generic, seen);
        }
    }

    private static String unfinished(Class<?> type) {
        return "The method returns " + type.getSimpleName() + ", a future or a stream. Return a finished value.";
    }

    static boolean isAny(Class<?> type, Class<?>... supertypes) {
        return Stream.of(supertypes).anyMatch(supertype -> supertype.isAssignableFrom(type));
    }
}

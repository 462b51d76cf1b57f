package io.idemd.spring;

import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.List;
import java.util.stream.Stream;
import org.springframework.aop.support.AopUtils;
import org.springframework.core.annotation.AnnotationUtils;
import org.springframework.core.annotation.MergedAnnotation;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.util.ReflectionUtils;

/** Finds the methods that {@link Idempotent} covers. */
public final class IdempotentMethods {
    private IdempotentMethods() {}

    /**
     * Checks for the annotation on a method's implementation, and on the methods that it overrides.
     *
     * @param method a method of the class or of one of its supertypes
     * @param targetClass the class behind the bean's proxy
     * @return whether the method is covered
     */
    public static boolean isCovered(Method method, Class<?> targetClass) {
        return annotation(AopUtils.getMostSpecificMethod(method, targetClass)).isPresent();
    }

    /**
     * Recognizes an exception that an annotated method or the executor bean has passed on unchanged.
     *
     * @param error an exception; this method ignores its causes
     * @return whether it came from the work, from the rules for transactions, or from a bean in an expression
     */
    public static boolean isFailureOfWork(Throwable error) {
        return ExecutorGuard.FAILURES.contains(error);
    }

    static MergedAnnotation<Idempotent> annotation(Method method) {
        return MergedAnnotations.from(method, MergedAnnotations.SearchStrategy.TYPE_HIERARCHY)
                .get(Idempotent.class);
    }

    /** Returns the implementation of each annotated declaration, so that no annotation is ignored. */
    static List<Method> of(Class<?> type) {
        return hierarchy(type)
                .filter(member -> AnnotationUtils.isCandidateClass(member, Idempotent.class))
                .flatMap(member -> Arrays.stream(ReflectionUtils.getDeclaredMethods(member)))
                .filter(method -> MergedAnnotations.from(method).isPresent(Idempotent.class))
                .map(method -> AopUtils.getMostSpecificMethod(method, type))
                .distinct()
                .toList();
    }

    /** Returns the type and all its supertypes, except Object. */
    static Stream<Class<?>> hierarchy(Class<?> type) {
        if (type == null || type == Object.class) {
            return Stream.empty();
        }
        Stream<Class<?>> parents = Stream.concat(Stream.of(type.getSuperclass()), Arrays.stream(type.getInterfaces()));
        return Stream.concat(Stream.of(type), parents.flatMap(IdempotentMethods::hierarchy))
                .distinct();
    }
}

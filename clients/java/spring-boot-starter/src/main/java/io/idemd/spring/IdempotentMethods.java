package io.idemd.spring;

import java.lang.reflect.Method;
import java.util.List;
import org.springframework.aop.support.AopUtils;
import org.springframework.core.MethodIntrospector;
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

  static MergedAnnotation<Idempotent> annotation(Method method) {
    return MergedAnnotations.from(method, MergedAnnotations.SearchStrategy.TYPE_HIERARCHY).get(Idempotent.class);
  }

  /** Returns the covered implementations, without bridges and overridden methods. */
  static List<Method> of(Class<?> type) {
    if (!AnnotationUtils.isCandidateClass(type, Idempotent.class)) {
      return List.of();
    }
    return MethodIntrospector.selectMethods(type, (ReflectionUtils.MethodFilter) method -> isCovered(method, type)).stream()
        .map(method -> AopUtils.getMostSpecificMethod(method, type))
        .distinct()
        .toList();
  }
}

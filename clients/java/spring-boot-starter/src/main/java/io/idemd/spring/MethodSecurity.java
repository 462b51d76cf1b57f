package io.idemd.spring;

import java.lang.reflect.Method;
import java.util.List;
import org.aopalliance.aop.Advice;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.core.annotation.MergedAnnotations.SearchStrategy;
import org.springframework.util.Assert;
import org.springframework.util.ClassUtils;

/**
 * Rejects the rules of Spring Security that a replay would skip, because a user whose permission was revoked would
 * still get the result. Spring Security is optional, so this class knows it only by name.
 */
final class MethodSecurity {
    private static final String PACKAGE = "org.springframework.security.";
    private static final List<String> RULES_ON_RESULTS = List.of(
            PACKAGE + "access.prepost.PostAuthorize",
            PACKAGE + "access.prepost.PostFilter",
            PACKAGE + "authorization.method.AuthorizeReturnObject");

    private MethodSecurity() {}

    /** A controller replays its rendered response, so it has no return value that such a rule could check. */
    static void checkController(Method method, Class<?> type) {
        var ofMethod = MergedAnnotations.from(method, SearchStrategy.TYPE_HIERARCHY);
        var ofClass = MergedAnnotations.from(type, SearchStrategy.TYPE_HIERARCHY);
        for (String rule : RULES_ON_RESULTS) {
            Assert.isTrue(
                    !ofMethod.isPresent(rule) && !ofClass.isPresent(rule),
                    "A replayed response would skip @" + ClassUtils.getShortName(rule)
                            + ". Authorize with @PreAuthorize or in a filter.");
        }
    }

    /** Checks the advice that runs between the starter's own and the method. */
    static void checkInnerAdvice(List<Advice> inner) {
        Assert.isTrue(
                inner.stream().noneMatch(advice -> advice.getClass().getName().startsWith(PACKAGE)),
                "Method security runs inside the transaction, so a replay would skip it. Remove the order from"
                        + " @EnableTransactionManagement, or move the security annotation to a bean that calls this one.");
    }
}

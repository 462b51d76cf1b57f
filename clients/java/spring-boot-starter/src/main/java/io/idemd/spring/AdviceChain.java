package io.idemd.spring;

import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.stream.Stream;
import org.aopalliance.aop.Advice;
import org.aopalliance.intercept.MethodInterceptor;
import org.springframework.aop.Advisor;
import org.springframework.aop.PointcutAdvisor;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.interceptor.AsyncExecutionInterceptor;
import org.springframework.aop.support.AopUtils;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.aop.support.StaticMethodMatcherPointcutAdvisor;
import org.springframework.transaction.interceptor.TransactionInterceptor;
import org.springframework.util.Assert;
import org.springframework.validation.beanvalidation.MethodValidationInterceptor;

/**
 * The advice of one bean, through all its proxies, from the outside in.
 *
 * <p>No order number lies between spring-retry and transactions, and post-processors ignore order
 * numbers. The starter therefore places its advice by position, for each method.
 */
final class AdviceChain {
    static final String TOO_EARLY =
            "The bean has no idemd advice, because it was created too early or registered as an instance."
                    + " Inject it lazily into post-processors.";

    private final Object bean;
    private final List<Advised> proxies = new ArrayList<>();

    AdviceChain(Object bean) {
        this.bean = bean;
        for (Object layer = bean; layer instanceof Advised proxy; layer = AopProxyUtils.getSingletonTarget(layer)) {
            proxies.add(proxy);
        }
    }

    /** Makes Spring create a proxy. A call reaches this advice only if the starter missed the bean. */
    @SuppressWarnings("serial")
    static final class Placeholder extends StaticMethodMatcherPointcutAdvisor {
        Placeholder() {
            super((MethodInterceptor) invocation -> {
                throw new IllegalStateException(
                        "@Idempotent cannot protect " + invocation.getMethod() + ". " + TOO_EARLY);
            });
        }

        @Override
        public boolean matches(Method method, Class<?> targetClass) {
            return IdempotentMethods.isCovered(method, targetClass);
        }
    }

    /** Removes the placeholders, and returns the innermost proxy that had one, or null. */
    private Advised removePlaceholders() {
        Advised innermost = null;
        for (Advised proxy : proxies) {
            for (Advisor advisor : proxy.getAdvisors()) {
                if (advisor instanceof Placeholder) {
                    proxy.removeAdvisor(advisor);
                    innermost = proxy;
                }
            }
        }
        return innermost;
    }

    /** Puts each method's advice directly before its transaction, or else last. */
    void place(List<CoveredMethod> methods) {
        Advised proxy = removePlaceholders();
        if (proxy == null) {
            return;
        }
        Assert.state(
                !methods.isEmpty(),
                "@Idempotent cannot protect a generated bean such as a repository. Annotate the method that calls it.");
        for (CoveredMethod method : methods) {
            List<Advisor> inside = advisors(proxy, method)
                    .dropWhile(advisor -> !isTransaction(advisor.getAdvice()))
                    .toList();
            int position = inside.isEmpty() ? proxy.getAdvisorCount() : proxy.indexOf(inside.get(0));
            for (Advisor advisor : inside) {
                // Spring validates inside the transaction. An invalid call must not take the key.
                if (isValidation(advisor.getAdvice())) {
                    proxy.addAdvisor(position++, new DefaultPointcutAdvisor(method, advisor.getAdvice()));
                }
            }
            proxy.addAdvisor(position, new DefaultPointcutAdvisor(method, method));
            proxy.addAdvisor(new DefaultPointcutAdvisor(method, CoveredMethod.ENTRY));
        }
    }

    void verify(CoveredMethod method) {
        List<Advice> chain = proxies.stream()
                .flatMap(proxy -> advisors(proxy, method))
                .map(Advisor::getAdvice)
                .toList();
        int position = chain.indexOf(method);
        Assert.isTrue(position >= 0, TOO_EARLY);
        Assert.isTrue(
                intercepts(method),
                "The proxy hides the method. Make the method public, and set spring.aop.proxy-target-class=true.");
        Assert.isTrue(
                chain.subList(0, position).stream().noneMatch(AdviceChain::isTransaction),
                "A second proxy opens a transaction around the method. Remove that proxy.");
        Assert.isTrue(
                chain.stream().noneMatch(AsyncExecutionInterceptor.class::isInstance),
                "@Async hides the outcome from the caller. Move @Async to a method of another bean.");
        MethodSecurity.checkInnerAdvice(chain.subList(position + 1, chain.size()));
    }

    private boolean intercepts(CoveredMethod covered) {
        Method method = covered.method();
        Class<?> proxy = bean.getClass();
        Class<?> owner = method.getDeclaringClass();
        boolean isVisible = (method.getModifiers() & (Modifier.PUBLIC | Modifier.PROTECTED)) != 0
                || owner.getPackageName().equals(proxy.getPackageName())
                        && owner.getClassLoader() == proxy.getClassLoader();
        if (!AopUtils.isJdkDynamicProxy(bean)) {
            return isVisible;
        }
        return Arrays.stream(proxy.getInterfaces())
                .flatMap(type -> Arrays.stream(type.getMethods()))
                .anyMatch(exposed -> covered.matches(exposed, covered.type()));
    }

    private static Stream<Advisor> advisors(Advised proxy, CoveredMethod method) {
        return Arrays.stream(proxy.getAdvisors())
                .filter(advisor -> !(advisor instanceof PointcutAdvisor selective)
                        || selective.getPointcut().getClassFilter().matches(method.type())
                                && selective.getPointcut().getMethodMatcher().matches(method.method(), method.type()));
    }

    private static boolean isTransaction(Advice advice) {
        return advice instanceof TransactionInterceptor;
    }

    private static boolean isValidation(Advice advice) {
        return advice instanceof MethodValidationInterceptor;
    }
}

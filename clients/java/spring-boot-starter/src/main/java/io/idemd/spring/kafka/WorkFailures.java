package io.idemd.spring.kafka;

import io.idemd.spring.IdempotentMethods;
import java.lang.reflect.Method;
import java.util.Collections;
import java.util.Set;
import java.util.WeakHashMap;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.support.StaticMethodMatcherPointcutAdvisor;

/**
 * Remembers the exceptions of idempotent methods until they are garbage. Such an exception
 * propagates unchanged, so its type does not show that an operation is still pending.
 */
@SuppressWarnings("serial")
final class WorkFailures extends StaticMethodMatcherPointcutAdvisor {
    private static final Set<Throwable> THROWN =
            Collections.synchronizedSet(Collections.newSetFromMap(new WeakHashMap<>()));

    WorkFailures() {
        super((MethodInterceptor) WorkFailures::proceed);
        // Outside the transaction, because a failed commit is a failure of the work too.
        setOrder(HIGHEST_PRECEDENCE);
    }

    static boolean contains(Throwable error) {
        return THROWN.contains(error);
    }

    @Override
    public boolean matches(Method method, Class<?> targetClass) {
        return IdempotentMethods.isCovered(method, targetClass);
    }

    private static Object proceed(MethodInvocation invocation) throws Throwable {
        try {
            return invocation.proceed();
        } catch (Exception error) {
            THROWN.add(error);
            throw error;
        }
    }
}

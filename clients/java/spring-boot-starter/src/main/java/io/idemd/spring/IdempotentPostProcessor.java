package io.idemd.spring;

import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Proxy;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.mockito.Mockito;
import org.springframework.aop.framework.Advised;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.scope.ScopedObject;
import org.springframework.aop.scope.ScopedProxyUtils;
import org.springframework.beans.factory.BeanFactoryUtils;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.config.SmartInstantiationAwareBeanPostProcessor;
import org.springframework.util.Assert;
import org.springframework.util.ClassUtils;

/**
 * Checks and advises the covered methods. The processor has no order, so that it runs after Spring's
 * own. It gets other beans late, because its dependencies would miss their own proxies.
 */
final class IdempotentPostProcessor implements SmartInstantiationAwareBeanPostProcessor, SmartInitializingSingleton {
    private final ConfigurableListableBeanFactory beans;
    private final Map<Class<?>, List<CoveredMethod>> methodsByClass = new ConcurrentHashMap<>();
    private final Map<String, String> beansByOperation = new ConcurrentHashMap<>();
    private final Set<String> exposedEarly = ConcurrentHashMap.newKeySet();
    /** The beans that were injected before this processor existed. Spring keeps no other trace of a prototype. */
    private final List<String> injectedBefore;

    IdempotentPostProcessor(ConfigurableListableBeanFactory beans) {
        this.beans = beans;
        injectedBefore = Arrays.stream(beans.getBeanDefinitionNames())
                .filter(name -> beans.getDependentBeans(name).length > 0)
                .toList();
    }

    /** Reports a final class before CGLIB fails on it. */
    @Override
    public Object postProcessBeforeInitialization(Object bean, String beanName) {
        methods(bean, beanName);
        return bean;
    }

    /** A bean in a circular reference gets its proxy here, and is raw after its initialization. */
    @Override
    public Object getEarlyBeanReference(Object bean, String beanName) {
        exposedEarly.add(beanName);
        return advise(bean, beanName);
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String beanName) {
        return beanName != null && exposedEarly.remove(beanName) ? bean : advise(bean, beanName);
    }

    private Object advise(Object bean, String beanName) {
        if (!(bean instanceof ScopedObject)) {
            List<CoveredMethod> methods = methods(bean, beanName);
            var chain = new AdviceChain(bean);
            chain.place(methods);
            methods.forEach(method -> check(method.method(), () -> chain.verify(method)));
        }
        return bean;
    }

    /** Checks the final chains, and the beans that this processor has not seen. */
    @Override
    public void afterSingletonsInstantiated() {
        for (String name : beans.getBeanNamesForType(Object.class, true, false)) {
            Object bean = beans.getSingleton(name);
            if (bean != null) {
                List<CoveredMethod> methods = isMock(bean) ? List.of() : methods(bean, name);
                methods.forEach(method -> check(method.method(), () -> new AdviceChain(bean).verify(method)));
            } else if (!beans.containsBean(ScopedProxyUtils.getTargetBeanName(name))) {
                Class<?> type = beans.getType(name, false);
                if (type != null && !Modifier.isAbstract(type.getModifiers()) && !Proxy.isProxyClass(type)) {
                    register(type, BeanFactoryUtils.transformedBeanName(name));
                }
            }
        }
        Transactions.listen(beans);
        methodsByClass.values().stream()
                .flatMap(List::stream)
                .forEach(method -> check(method.method(), method::prepare));
    }

    /** Returns null if the bean's method is not covered. */
    CoveredMethod find(Object bean, Method method) {
        Class<?> type = ClassUtils.getUserClass(AopProxyUtils.ultimateTargetClass(bean));
        return methodsByClass.getOrDefault(type, List.of()).stream()
                .filter(covered -> covered.matches(method, type))
                .findFirst()
                .orElse(null);
    }

    /** Returns null if no method has the name. */
    CoveredMethod find(String name) {
        return methodsByClass.values().stream()
                .flatMap(List::stream)
                .filter(covered -> covered.name().equals(name))
                .findFirst()
                .orElse(null);
    }

    private List<CoveredMethod> methods(Object bean, String beanName) {
        // A scoped proxy only forwards to a covered bean.
        return bean instanceof ScopedObject
                ? List.of()
                : register(AopProxyUtils.ultimateTargetClass(bean), String.valueOf(beanName));
    }

    private List<CoveredMethod> register(Class<?> type, String beanName) {
        List<CoveredMethod> methods = methodsByClass.computeIfAbsent(ClassUtils.getUserClass(type), this::inspect);
        var names = new HashSet<String>();
        for (CoveredMethod method : methods) {
            check(method.method(), () -> Assert.isTrue(!injectedBefore.contains(beanName), AdviceChain.TOO_EARLY));
            String owner = beansByOperation.computeIfAbsent(method.name(), name -> beanName);
            check(
                    method.method(),
                    () -> Assert.isTrue(
                            names.add(method.name()) && owner.equals(beanName),
                            "The bean '%s' already uses the name \"%s\". Give each operation its own name."
                                    .formatted(owner, method.name())));
            // Spring then closes the executor after this bean and its callers.
            beans.registerDependentBean(IdemdAutoConfiguration.EXECUTOR, beanName);
        }
        return methods;
    }

    private List<CoveredMethod> inspect(Class<?> type) {
        var methods = new ArrayList<CoveredMethod>();
        for (Method method : IdempotentMethods.of(type)) {
            check(method, () -> methods.add(new CoveredMethod(method, type, beans)));
        }
        return methods;
    }

    /** {@code @MockitoBean} registers an instance without a proxy. Such a mock does no work. */
    private boolean isMock(Object bean) {
        return ClassUtils.isPresent("org.mockito.Mockito", getClass().getClassLoader())
                && !(bean instanceof Advised)
                && !IdempotentMethods.of(bean.getClass()).isEmpty()
                && Mockito.mockingDetails(bean).isMock()
                && !Mockito.mockingDetails(bean).isSpy();
    }

    private static void check(Method method, Runnable check) {
        try {
            check.run();
        } catch (RuntimeException e) {
            throw new IllegalStateException(
                    "@Idempotent cannot protect " + ClassUtils.getQualifiedMethodName(method) + ". " + e.getMessage(),
                    e);
        }
    }
}

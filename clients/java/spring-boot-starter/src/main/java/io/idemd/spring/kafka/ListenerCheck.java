package io.idemd.spring.kafka;

import static org.apache.kafka.clients.consumer.ConsumerConfig.ENABLE_AUTO_COMMIT_CONFIG;

import io.idemd.IdemExecutor;
import io.idemd.spring.IdempotentMethods;
import java.lang.reflect.AnnotatedElement;
import java.lang.reflect.Method;
import java.util.ArrayDeque;
import java.util.HashSet;
import java.util.List;
import java.util.Properties;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.springframework.aop.framework.autoproxy.AutoProxyUtils;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.DirectFieldAccessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.kafka.config.KafkaListenerEndpoint;
import org.springframework.kafka.config.MethodKafkaListenerEndpoint;
import org.springframework.kafka.config.MultiMethodKafkaListenerEndpoint;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import org.springframework.kafka.listener.BatchMessageListener;
import org.springframework.kafka.listener.ConsumerRecordRecoverer;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.DelegatingMessageListener;
import org.springframework.kafka.listener.adapter.AsyncRepliesAware;
import org.springframework.kafka.listener.adapter.KafkaBackoffAwareMessageListenerAdapter;
import org.springframework.kafka.listener.adapter.MessagingMessageListenerAdapter;
import org.springframework.util.ReflectionUtils;

/** Rejects the listeners whose messages {@link IdemErrorHandler} cannot keep. */
final class ListenerCheck {
    private final ConfigurableListableBeanFactory beans;

    ListenerCheck(ConfigurableListableBeanFactory beans) {
        this.beans = beans;
    }

    /** Checks a {@code @KafkaListener}, and returns whether it is itself idempotent. */
    boolean checkEndpoint(KafkaListenerEndpoint candidate, Object container) {
        if (!(candidate instanceof MethodKafkaListenerEndpoint<?, ?> endpoint)) {
            return false;
        }
        Class<?> type = AopUtils.getTargetClass(endpoint.getBean());
        List<Method> methods = endpoint instanceof MultiMethodKafkaListenerEndpoint<?, ?> multi
                ? multi.getMethods()
                : List.of(endpoint.getMethod());
        boolean annotated = methods.stream().anyMatch(m -> IdempotentMethods.isCovered(m, type));
        String name =
                type.getName() + (methods.size() == 1 ? "." + methods.get(0).getName() : "");
        check(
                name,
                container,
                annotated,
                adviceProblem(type, methods),
                beans.getBeanNamesForType(endpoint.getBean().getClass(), true, false));
        return annotated;
    }

    /** Checks a container that is a bean, and returns whether its listener is itself idempotent. */
    boolean checkBean(String name, AbstractMessageListenerContainer<?, ?> container) {
        Object listener = container.getContainerProperties().getMessageListener();
        boolean annotated = listener != null && hasCoveredMethod(AopUtils.getTargetClass(listener));
        check(name, container, annotated, null, name);
        return annotated;
    }

    private void check(String name, Object container, boolean annotated, String adviceProblem, String... beanNames) {
        String service =
                annotated ? null : dependency(type -> type == IdemExecutor.class || hasCoveredMethod(type), beanNames);
        if (!annotated && service == null) {
            return;
        }
        String problem = container instanceof AbstractMessageListenerContainer<?, ?> known
                ? problem(known, annotated)
                : "Its container cannot pause a partition. Use a ConcurrentKafkaListenerContainerFactory.";
        String hiding = dependency(type -> adviceProblem(type, coveredMethods(type)) != null, beanNames);
        if (adviceProblem != null) {
            problem = adviceProblem;
        } else if (hiding != null) {
            problem = "The bean '" + hiding + "' can hide a pending operation. Remove its @Recover methods.";
        }
        if (problem == null) {
            return;
        }
        String subject = "The Kafka listener " + name;
        if (annotated) {
            throw new IllegalStateException(subject + " is @Idempotent. " + problem);
        }
        throw new IllegalStateException(subject + " depends on the idempotent bean '" + service + "'. " + problem
                + " If the listener never calls that bean, move it to a bean without this dependency.");
    }

    /** Describes advice that keeps the exceptions of these methods from the container, or returns null. */
    private static String adviceProblem(Class<?> type, List<Method> methods) {
        for (Method declared : methods) {
            Method method = AopUtils.getMostSpecificMethod(declared, type);
            if (anyHas("org.springframework.scheduling.annotation.Async", type, method)) {
                return "Its container would commit a message before the work ends. Remove @Async.";
            }
            if (anyHas("org.springframework.retry.annotation.Retryable", type, method)
                    && anyHas(
                            "org.springframework.retry.annotation.Recover",
                            ReflectionUtils.getAllDeclaredMethods(type))) {
                return "Its bean can hide a pending operation. Remove its @Recover methods.";
            }
        }
        return null;
    }

    private static boolean anyHas(String annotation, AnnotatedElement... elements) {
        return Stream.of(elements)
                .map(element -> MergedAnnotations.from(element, MergedAnnotations.SearchStrategy.TYPE_HIERARCHY))
                .anyMatch(annotations -> annotations.isPresent(annotation));
    }

    private String problem(AbstractMessageListenerContainer<?, ?> container, boolean annotated) {
        ContainerProperties properties = container.getContainerProperties();
        Object listener = properties.getMessageListener();
        if (annotated && listener instanceof KafkaBackoffAwareMessageListenerAdapter) {
            return "Retry topics give up on a pending operation. Remove @RetryableTopic.";
        }
        while (listener instanceof DelegatingMessageListener<?> wrapper) {
            listener = wrapper.getDelegate();
        }
        if (listener instanceof BatchMessageListener) {
            return "A batch can have other messages when it is redelivered. Use a record listener.";
        }
        if (isTransactional(container)) {
            return "A transactional container can roll back after COMPLETE. Remove its transaction manager.";
        }
        if (listener instanceof MessagingMessageListenerAdapter && field(listener, "errorHandler") != null) {
            return "Its errorHandler can drop the message of a pending operation. Remove that attribute.";
        }
        if (properties.isAsyncAcks() || listener instanceof AsyncRepliesAware replies && replies.isAsyncReplies()) {
            return "Asynchronous acknowledgments prevent redelivery. Turn async-acks off, and return no future.";
        }
        if (isAutoCommit(container)) {
            return "Its consumer can commit unprocessed messages. Set enable.auto.commit to false.";
        }
        if (annotated && properties.getAckMode().name().startsWith("MANUAL")) {
            return "A replay does not run the method, and would never acknowledge. Use an ack-mode that is not manual.";
        }
        var recoverers = beans.getBeanProvider(ConsumerRecordRecoverer.class);
        if (recoverers.getIfUnique() == null) {
            if (recoverers.stream().findAny().isPresent()) {
                return "Several ConsumerRecordRecoverer beans could get its conflicts. Mark one as @Primary.";
            }
            // A handler does not reveal whether it keeps a message or only logs it.
            if (annotated && container.getCommonErrorHandler() != null) {
                return "Its CommonErrorHandler would get no conflicts. Define a ConsumerRecordRecoverer bean for them.";
            }
        }
        return null;
    }

    @SuppressWarnings("removal")
    static boolean isTransactional(AbstractMessageListenerContainer<?, ?> container) {
        ContainerProperties properties = container.getContainerProperties();
        return properties.getKafkaAwareTransactionManager() != null || properties.getTransactionManager() != null;
    }

    private static boolean isAutoCommit(AbstractMessageListenerContainer<?, ?> container) {
        Properties overrides = container.getContainerProperties().getKafkaConsumerProperties();
        Object value =
                overrides.getOrDefault(ENABLE_AUTO_COMMIT_CONFIG, overrides.getProperty(ENABLE_AUTO_COMMIT_CONFIG));
        if (value == null) {
            var factory = (ConsumerFactory<?, ?>) field(container, "consumerFactory");
            value = factory.getConfigurationProperties().get(ENABLE_AUTO_COMMIT_CONFIG);
        }
        return Boolean.parseBoolean(String.valueOf(value).trim());
    }

    /** Reads a setting that has no getter. A version of Spring without that field fails the start. */
    private static Object field(Object owner, String name) {
        return new DirectFieldAccessor(owner).getPropertyValue(name);
    }

    /** Returns a direct or indirect dependency whose class matches, or null. */
    private String dependency(Predicate<Class<?>> matches, String... beanNames) {
        var queue = new ArrayDeque<>(List.of(beanNames));
        var seen = new HashSet<String>();
        while (!queue.isEmpty()) {
            for (String name : beans.getDependenciesForBean(queue.remove())) {
                if (seen.add(name) && beans.containsBean(name)) {
                    Class<?> type = AutoProxyUtils.determineTargetClass(beans, name);
                    if (matches.test(type)) {
                        return name;
                    }
                    queue.add(name);
                }
            }
        }
        return null;
    }

    static boolean hasCoveredMethod(Class<?> type) {
        return !coveredMethods(type).isEmpty();
    }

    private static List<Method> coveredMethods(Class<?> type) {
        return type == null
                ? List.of()
                : Stream.of(ReflectionUtils.getAllDeclaredMethods(type))
                        .filter(m -> IdempotentMethods.isCovered(m, type))
                        .toList();
    }
}

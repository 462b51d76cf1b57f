package io.idemd.spring.rabbit;

import com.rabbitmq.client.Channel;
import io.idemd.IdemException;
import io.idemd.spring.ListenerFailure;
import java.lang.reflect.Method;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.locks.LockSupport;
import org.aopalliance.aop.Advice;
import org.aopalliance.intercept.MethodInterceptor;
import org.springframework.amqp.AmqpRejectAndDontRequeueException;
import org.springframework.amqp.ImmediateRequeueAmqpException;
import org.springframework.amqp.core.Message;
import org.springframework.amqp.rabbit.listener.AbstractMessageListenerContainer;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.core.log.LogAccessor;
import org.springframework.util.ReflectionUtils;

/**
 * Two interceptors in a container's advice chain, one on each side of the application's retry:
 *
 * <pre>
 * container  →  settle  →  the retry interceptor, if there is one  →  attempt  →  the listener
 * </pre>
 *
 * <p>{@link #attempt} repeats the listener while its call waits, so the retry counts nothing. The retry would count any
 * exception, and finally reject the message. To end a wait, {@link #attempt} therefore returns normally, and {@link
 * #settle} throws for it. The application's other advice lies outside of this pair, and never sees that false success.
 */
final class ListenerAdvice {
    private static final LogAccessor LOG = new LogAccessor(ListenerAdvice.class);
    private static final String DELIVERY = Delivery.class.getName();

    private static final Duration FIRST_PAUSE = Duration.ofMillis(100);
    private static final Duration LONGEST_PAUSE = Duration.ofSeconds(2);
    private static final Duration REQUEUE_PAUSE = Duration.ofSeconds(1);
    /** Spring does not interrupt a listener when its container stops, so a pause has to look. */
    private static final Duration STOP_CHECK = Duration.ofMillis(50);

    /** The state of one message or batch, which all attempts of a stateless retry share. */
    private static final class Delivery {
        final Channel channel;
        /** Null for a batch. */
        final Message message;

        /** The error whose wait was cut short, or null. */
        RuntimeException unfinished;
        /** The error after which the listener must not run again, or null. */
        RuntimeException permanent;

        Delivery(Object[] arguments) {
            channel = (Channel) arguments[0];
            message = arguments[1] instanceof Message single ? single : null;
        }

        String event(RuntimeException error) {
            String subject = message == null
                    ? "A batch"
                    : "A message from " + message.getMessageProperties().getConsumerQueue();
            return subject + " failed with " + ListenerFailure.reason(error) + ". ";
        }
    }

    private final AbstractMessageListenerContainer container;
    /** A stateful retry has the broker redeliver the message for each attempt. */
    private final boolean hasStatefulRetry;

    private ListenerAdvice(AbstractMessageListenerContainer container, boolean hasStatefulRetry) {
        this.container = container;
        this.hasStatefulRetry = hasStatefulRetry;
    }

    /** The container must not be initialized yet. */
    static void install(AbstractMessageListenerContainer container) {
        var chain = new ArrayList<>(adviceChain(container));
        // The retry interceptors of Boot 3.5 and 4 have no type in common.
        List<Advice> retries = chain.stream()
                .filter(advice -> isNamed(advice, "RetryOperationsInterceptor"))
                .toList();
        boolean isStateful = retries.stream().anyMatch(retry -> isNamed(retry, "StatefulRetryOperationsInterceptor"));
        int start = retries.isEmpty() ? chain.size() : chain.indexOf(retries.getFirst());
        int end = retries.isEmpty() ? chain.size() : chain.lastIndexOf(retries.getLast()) + 1;

        var advice = new ListenerAdvice(container, isStateful);
        chain.add(end, (MethodInterceptor) call -> advice.attempt((ProxyMethodInvocation) call));
        chain.add(start, (MethodInterceptor) call -> advice.settle((ProxyMethodInvocation) call));
        container.setAdviceChain(chain.toArray(Advice[]::new));
    }

    /** The getter is protected. The factory's own chain would lack the changes of a customizer. */
    private static List<Advice> adviceChain(AbstractMessageListenerContainer container) {
        Method getter = ReflectionUtils.findMethod(AbstractMessageListenerContainer.class, "getAdviceChain");
        ReflectionUtils.makeAccessible(getter);
        return List.of((Advice[]) ReflectionUtils.invokeMethod(getter, container));
    }

    private static boolean isNamed(Advice advice, String suffix) {
        for (Class<?> type = advice.getClass(); type != null; type = type.getSuperclass()) {
            if (type.getName().endsWith(suffix)) {
                return true;
            }
        }
        return false;
    }

    /** Tells the container whether to requeue a message that has no result. */
    private Object settle(ProxyMethodInvocation call) throws Throwable {
        var delivery = new Delivery(call.getArguments());
        call.setUserAttribute(DELIVERY, delivery);
        Object result;
        try {
            result = call.proceed();
        } catch (RuntimeException e) {
            throw failure(delivery, e);
        }
        if (delivery.unfinished != null) {
            throw new ImmediateRequeueAmqpException(
                    delivery.event(delivery.unfinished) + "Its consumer is stopping, so the broker gets it back.");
        }
        if (delivery.permanent != null && hasStatefulRetry) {
            throw failure(delivery, delivery.permanent);
        }
        return result;
    }

    private RuntimeException failure(Delivery delivery, RuntimeException error) {
        // The rejection of a batch would also drop its other messages.
        if (delivery.permanent != null && delivery.message != null) {
            return new AmqpRejectAndDontRequeueException(ListenerFailure.reason(delivery.permanent), error);
        }
        List<Throwable> causes = ListenerFailure.causes(error);
        boolean isRejected = causes.stream().anyMatch(AmqpRejectAndDontRequeueException.class::isInstance);
        boolean isAbandoned = causes.stream()
                .anyMatch(cause -> cause instanceof IdemException own && own.kind() == IdemException.Kind.ABANDONED);
        if (!isRejected && (isAbandoned || delivery.permanent != null)) {
            // The broker redelivers a requeued message at once, and it would fail at once.
            pause(delivery, REQUEUE_PAUSE);
        }
        return error;
    }

    /** Runs the listener until it ends with anything but a call that waits. */
    private Object attempt(ProxyMethodInvocation call) throws Throwable {
        var delivery = (Delivery) call.getUserAttribute(DELIVERY);
        if (delivery.permanent != null) {
            // Another run could hide SUPERSEDED. The retry ends without one, and calls the application's recoverer.
            throw delivery.permanent;
        }
        for (Duration pause = FIRST_PAUSE; ; pause = doubled(pause)) {
            try {
                return call.invocableClone().proceed();
            } catch (RuntimeException e) {
                ListenerFailure failure = ListenerFailure.of(e);
                if (failure == ListenerFailure.PERMANENT) {
                    return giveUp(delivery, e);
                }
                if (failure != ListenerFailure.WAITING) {
                    throw e;
                }
                if (pause.equals(FIRST_PAUSE)) {
                    LOG.warn(delivery.event(e) + "The listener waits, and then tries again.");
                }
                if (!pause(delivery, pause)) {
                    delivery.unfinished = e;
                    return null;
                }
            }
        }
    }

    private Object giveUp(Delivery delivery, RuntimeException error) {
        LOG.warn(delivery.event(error) + "This error is permanent.");
        delivery.permanent = error;
        if (hasStatefulRetry) {
            // That retry would keep its state for a redelivery that never comes, and its cache has a limit.
            return null;
        }
        throw error;
    }

    private static Duration doubled(Duration pause) {
        Duration doubled = pause.multipliedBy(2);
        return doubled.compareTo(LONGEST_PAUSE) < 0 ? doubled : LONGEST_PAUSE;
    }

    /**
     * Returns false as soon as the consumer should let go of the message. After its consumer_timeout, the broker closes
     * the channel and requeues all its messages, and the container needs this thread to start a new consumer.
     */
    private boolean pause(Delivery delivery, Duration pause) {
        long startNanos = System.nanoTime();
        while (container.isActive()
                && delivery.channel.isOpen()
                && !Thread.currentThread().isInterrupted()) {
            if (System.nanoTime() - startNanos >= pause.toNanos()) {
                return true;
            }
            LockSupport.parkNanos(STOP_CHECK.toNanos());
        }
        return false;
    }
}

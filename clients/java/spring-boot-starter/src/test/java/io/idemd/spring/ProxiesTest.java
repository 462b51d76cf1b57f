package io.idemd.spring;

import static io.idemd.spring.Contexts.assertStartFails;
import static io.idemd.spring.Contexts.runner;
import static org.assertj.core.api.Assertions.assertThat;

import io.idemd.Call;
import io.idemd.Codec;
import io.idemd.IdemExecutor;
import io.idemd.spring.Contexts.Counter;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.mockito.Mockito;
import org.springframework.aop.framework.autoproxy.DefaultAdvisorAutoProxyCreator;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.annotation.Lazy;
import org.springframework.context.annotation.Scope;
import org.springframework.context.annotation.ScopedProxyMode;
import org.springframework.core.Ordered;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.EnableAsync;

class ProxiesTest {
    interface Handler<T> {
        @Idempotent(
                name = "handle",
                key = "#id",
                fingerprint = {})
        int handle(T id, T note);
    }

    static class Swapped implements Handler<String> {
        int runs;

        @Override
        public int handle(String note, String id) {
            return ++runs;
        }
    }

    static class Middle extends Swapped {
        @Override
        public int handle(String a, String b) {
            return super.handle(a, b);
        }
    }

    public static class Leaf extends Middle {}

    static class Unrelated {
        int runs;

        @Idempotent(
                name = "handle",
                key = "#a",
                fingerprint = {})
        public int handle(String a, String b) {
            return ++runs;
        }
    }

    static class Adopter extends Unrelated implements Handler<String> {}

    static class Decorator implements Handler<String> {
        final Handler<String> delegate = new Swapped();

        @Override
        public int handle(String id, String note) {
            return delegate.handle(id, note);
        }
    }

    // An annotation on an interface: https://github.com/spring-projects/spring-framework/issues/22311
    // Other parameter names: https://github.com/spring-projects/spring-framework/issues/32087
    // Three levels of classes: https://github.com/spring-projects/spring-framework/issues/32181
    @ParameterizedTest
    @ValueSource(classes = {Swapped.class, Leaf.class, Decorator.class, Adopter.class})
    @SuppressWarnings("unchecked")
    void anInheritedAnnotationCoversTheImplementation(Class<?> type) {
        for (boolean cglib : List.of(true, false)) {
            runner(type).withPropertyValues("spring.aop.auto=" + cglib).run(context -> {
                Handler<String> handler = context.getBean(Handler.class);
                assertThat(List.of(handler.handle("1", "x"), handler.handle("1", "y"), handler.handle("2", "x")))
                        .containsExactly(1, 1, 2);
                if (handler instanceof Unrelated direct) {
                    assertThat(direct.handle("1", "x")).isEqualTo(1);
                }
            });
        }
    }

    static class CallsItsProxy {
        @Autowired
        @Lazy
        CallsItsProxy self;

        @Idempotent(
                name = "echo",
                key = "#id",
                fingerprint = {},
                checkSelfCalls = false)
        public int echo(String id, int value) {
            return value;
        }

        public int twice() {
            return self.echo("1", 1) + self.echo("1", 5);
        }
    }

    @Test
    void theCheckForSelfCallsCanBeTurnedOff() {
        runner(CallsItsProxy.class)
                .run(context ->
                        assertThat(context.getBean(CallsItsProxy.class).twice()).isEqualTo(2));
    }

    static class Hidden extends Counter implements Runnable {
        @Override
        public void run() {}
    }

    @Test
    void aMethodThatAJdkProxyHidesFailsTheStart() {
        assertStartFails(runner(Hidden.class).withPropertyValues("spring.aop.proxy-target-class=false"), "proxy hides");
    }

    @Test
    void twoBeansCannotShareAName() {
        assertStartFails(runner(Counter.class, Hidden.class), "already uses the name");
    }

    @Scope("prototype")
    static class Prototype extends Counter {}

    @Scope(value = "prototype", proxyMode = ScopedProxyMode.TARGET_CLASS)
    static class Scoped extends Counter {}

    @Lazy
    static class Late extends Counter {}

    static class Circular extends Counter {
        @Autowired
        Partner partner;
    }

    static class Partner {
        @Autowired
        Counter counter;
    }

    // A circular reference: https://github.com/spring-projects/spring-framework/issues/26156
    @ParameterizedTest
    @ValueSource(classes = {Prototype.class, Scoped.class, Late.class, Circular.class})
    void eachKindOfBeanIsCovered(Class<?> type) {
        (type == Circular.class ? runner(type, Partner.class) : runner(type))
                .withAllowCircularReferences(true)
                .run(context -> {
                    context.getBean(IdemExecutor.class).run(Call.of("count:1", Codec.utf8()), () -> "7");
                    assertThat(context.getBean(Counter.class).count("1")).isEqualTo(7);
                    assertThat(context.getBean(Counter.class).count("1")).isEqualTo(7);
                });
    }

    record EagerCaller(Counter counter) {
        EagerCaller {
            assertThat(counter.count("1")).isEqualTo(counter.count("1"));
        }
    }

    @Test
    void aCallDuringTheStartIsCovered() {
        runner(Counter.class, EagerCaller.class)
                .run(context -> assertThat(context).hasNotFailed());
    }

    record Processor(Counter counter) implements BeanPostProcessor {}

    record OrderedProcessor(Counter counter) implements BeanPostProcessor, Ordered {
        @Override
        public int getOrder() {
            return 0;
        }
    }

    // A bean silently lacks its proxy: https://github.com/lukas-krecan/ShedLock/issues/261
    @Test
    void aBeanWithoutItsProxyFailsTheStart() {
        assertStartFails(runner(Counter.class, Processor.class), "too early");
        assertStartFails(runner(Counter.class, OrderedProcessor.class), "too early");
        assertStartFails(runner(Prototype.class, OrderedProcessor.class), "too early");
        assertStartFails(withInstance(new Counter()), "as an instance");
    }

    @Test
    void aMockNeedsNoProxy() {
        withInstance(Mockito.mock(Counter.class))
                .run(context -> assertThat(context).hasNotFailed());
    }

    private static ApplicationContextRunner withInstance(Counter counter) {
        return runner().withInitializer(context -> context.getBeanFactory().registerSingleton("counter", counter));
    }

    // A bean gets two proxies: https://github.com/spring-projects/spring-framework/issues/16353
    @Test
    void aSecondProxyDoesNotRepeatTheAdvice() {
        var creator = new DefaultAdvisorAutoProxyCreator();
        creator.setProxyTargetClass(true);
        runner(Counter.class)
                .withBean(DefaultAdvisorAutoProxyCreator.class, () -> creator)
                .run(context -> new EagerCaller(context.getBean(Counter.class)));
    }

    @EnableAsync
    static class Background {
        @Async
        @Idempotent(name = "a", key = "#id")
        public void run(String id) {}
    }

    @Test
    void anAsyncMethodFailsTheStart() {
        assertStartFails(runner(Background.class), "@Async hides");
    }
}

package io.idemd.spring;

import io.idemd.IdemExecutor;
import io.idemd.KeyRing;
import io.idemd.Store;
import io.micrometer.observation.ObservationRegistry;
import java.nio.file.Path;
import java.util.Optional;
import java.util.concurrent.Callable;
import org.springframework.aop.Advisor;
import org.springframework.aop.config.AopConfigUtils;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.support.BeanDefinitionRegistry;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.ssl.SslBundle;
import org.springframework.boot.ssl.SslBundles;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.DependsOn;
import org.springframework.context.annotation.Fallback;
import org.springframework.context.annotation.Import;
import org.springframework.context.annotation.ImportBeanDefinitionRegistrar;
import org.springframework.context.annotation.Lazy;
import org.springframework.context.annotation.Role;
import org.springframework.core.env.Environment;
import org.springframework.core.type.AnnotationMetadata;
import org.springframework.util.Assert;
import org.springframework.util.function.SingletonSupplier;
import org.springframework.web.servlet.HandlerAdapter;
import org.springframework.web.servlet.HandlerExceptionResolver;

/**
 * Creates the {@link Store} and the {@link IdemExecutor} from the {@code idemd.*} properties, and
 * enables {@link Idempotent}. The application can define its own {@link Store} or {@link KeyRing}.
 */
@AutoConfiguration
@Import({IdemdAutoConfiguration.Proxies.class, HealthRegistrar.class})
public final class IdemdAutoConfiguration {
    static final String EXECUTOR = "idemdExecutor";

    private final IdemdProperties properties;

    IdemdAutoConfiguration(Environment environment) {
        properties = IdemdProperties.bind(environment);
    }

    @Bean
    @Role(BeanDefinition.ROLE_INFRASTRUCTURE)
    static Advisor idemdPlaceholderAdvisor() {
        return new AdviceChain.Placeholder();
    }

    @Bean
    static IdempotentPostProcessor idemdPostProcessor(ConfigurableListableBeanFactory beans) {
        return new IdempotentPostProcessor(beans);
    }

    @Bean
    @ConditionalOnMissingBean
    Store idemdStore(ObjectProvider<SslBundles> bundles) {
        var store = properties.store();
        IdemdProperties.ifSet(
                properties.ssl().bundle(),
                name -> store.ssl(
                        load("idemd.ssl.bundle", () -> ssl(bundles.getObject().getBundle(name)))));
        return IdemdProperties.build(store::build);
    }

    private static io.lettuce.core.SslOptions ssl(SslBundle bundle) {
        var options = io.lettuce.core.SslOptions.builder()
                .keyManager(bundle.getManagers().getKeyManagerFactory())
                .trustManager(bundle.getManagers().getTrustManagerFactory());
        IdemdProperties.ifSet(bundle.getOptions().getCiphers(), options::cipherSuites);
        IdemdProperties.ifSet(bundle.getOptions().getEnabledProtocols(), options::protocols);
        return options.build();
    }

    /**
     * Spring closes beans after the listeners and the web server have stopped, and close() waits for
     * the confirmer. The annotation ignores other executors, whose abortOnError could repeat a charge.
     */
    @Bean(EXECUTOR)
    @Fallback
    @Lazy(false)
    IdemExecutor idemdExecutor(
            Store store,
            Optional<KeyRing> ring,
            ObjectProvider<ObservationRegistry> observations,
            ConfigurableListableBeanFactory beans) {
        var executor = properties
                .executor(store)
                .allowPlaintext(properties.allowPlaintext())
                .guard(new ExecutorGuard(beans));
        Assert.isTrue(
                ring.isEmpty() || properties.keyFile() == null,
                "idemd.key-file excludes a KeyRing bean. Remove one of them.");
        ring.ifPresent(executor::keyRing);
        IdemdProperties.ifSet(
                properties.keyFile(),
                file -> executor.keyRing(load("idemd.key-file", () -> KeyRing.fromFile(Path.of(file)))));
        observations.ifUnique(registry -> executor.tracer(new ObservationTracer(registry)));
        return IdemdProperties.build(executor::build);
    }

    /** The dependency lets Spring close the executor after the beans that sweep. */
    @Bean
    @DependsOn(EXECUTOR)
    IdempotentSweeper idemdSweeper(IdempotentPostProcessor methods) {
        return new IdempotentSweeper(methods);
    }

    private static <T> T load(String property, Callable<T> loader) {
        try {
            return loader.call();
        } catch (Exception e) {
            throw new IllegalArgumentException(property + " cannot be loaded: " + e.getMessage());
        }
    }

    /** Boot creates no proxies with some values of spring.aop.*. */
    static final class Proxies implements ImportBeanDefinitionRegistrar {
        @Override
        public void registerBeanDefinitions(AnnotationMetadata metadata, BeanDefinitionRegistry registry) {
            AopConfigUtils.registerAutoProxyCreatorIfNecessary(registry);
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(HandlerExceptionResolver.class)
    static class Mvc {
        private final IdemdProperties.Http options;

        Mvc(Environment environment) {
            options = IdemdProperties.bind(environment).http();
        }

        @Bean
        HandlerExceptionResolver idemdErrorObserver(ObjectProvider<HandlerExceptionResolver> resolvers) {
            return new ErrorObserver(resolvers);
        }

        @Bean
        HandlerAdapter idemdRawBodyAdapter(IdempotentPostProcessor methods, ObjectProvider<HandlerAdapter> adapters) {
            return new RawBodyAdapter(methods, adapters, options.maxRequestBytes());
        }

        /** The container creates its filters early, so the first request gets the registry. */
        @Bean
        IdempotencyFilter idemdFilter(ObjectProvider<ObservationRegistry> observations) {
            var registry = SingletonSupplier.<ObservationRegistry>of(
                    () -> observations.getIfUnique(() -> ObservationRegistry.NOOP));
            return new IdempotencyFilter(new Exchange.Shared(options, new RequestLog(), registry));
        }

        @Bean
        IdempotencyFilter.Listener idemdRequestListener() {
            return new IdempotencyFilter.Listener();
        }
    }
}

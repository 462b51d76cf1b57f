package io.idemd.spring;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.idemd.IdemException;
import io.idemd.MemoryStore;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.time.Duration;
import org.junit.jupiter.api.function.Executable;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.boot.SpringBootVersion;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.aop.AopAutoConfiguration;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;

/** Small application contexts on a MemoryStore. */
final class Contexts {
    static final boolean IS_BOOT_3 = SpringBootVersion.getVersion().startsWith("3.");

    private Contexts() {}

    static ApplicationContextRunner withoutStore() {
        return new ApplicationContextRunner()
                .withConfiguration(AutoConfigurations.of(AopAutoConfiguration.class, IdemdAutoConfiguration.class))
                .withPropertyValues("idemd.prefix=test:", "idemd.hold=10m");
    }

    static ApplicationContextRunner runner(Class<?>... beans) {
        return withoutStore().withBean(MemoryStore.class, MemoryStore::new).withUserConfiguration(beans);
    }

    static void endHolds(BeanFactory context) {
        context.getBean(MemoryStore.class).advance(Duration.ofMinutes(11));
    }

    static void assertFails(IdemException.Kind kind, Executable call) {
        assertThatThrownBy(call::execute)
                .isInstanceOfSatisfying(
                        IdemException.class, e -> assertThat(e.kind()).isEqualTo(kind));
    }

    static void assertStartFails(ApplicationContextRunner runner, String message) {
        runner.run(context -> assertThat(context).getFailure().hasMessageContaining(message));
    }

    static String trace(Throwable error) {
        var text = new StringWriter();
        error.printStackTrace(new PrintWriter(text));
        return text.toString();
    }

    /** Each run returns the next number, so a replay is visible. */
    static class Counter {
        int runs;

        @Idempotent(name = "count", key = "#id")
        public int count(String id) {
            return ++runs;
        }
    }
}

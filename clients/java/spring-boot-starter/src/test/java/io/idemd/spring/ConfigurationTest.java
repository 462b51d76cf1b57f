package io.idemd.spring;

import static io.idemd.spring.Contexts.assertFails;
import static io.idemd.spring.Contexts.assertStartFails;
import static io.idemd.spring.Contexts.runner;
import static io.idemd.spring.Contexts.trace;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.catchThrowable;

import com.fasterxml.jackson.databind.ObjectMapper;
import io.idemd.Call;
import io.idemd.Codec;
import io.idemd.IdemException.Kind;
import io.idemd.IdemExecutor;
import io.idemd.KeyRing;
import io.idemd.RedisStore;
import io.idemd.Store;
import io.idemd.spring.Contexts.Counter;
import io.idemd.testing.Idemd;
import io.micrometer.core.instrument.MeterRegistry;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.boot.Banner;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.autoconfigure.ssl.SslAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.core.env.SystemEnvironmentPropertySource;
import org.springframework.test.util.ReflectionTestUtils;

@ExtendWith(OutputCaptureExtension.class)
class ConfigurationTest {
    private static ApplicationContextRunner on(String url) {
        return Contexts.withoutStore()
                .withUserConfiguration(Counter.class)
                .withPropertyValues("idemd.urls=" + url, "idemd.timeout=60s");
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "pasword=hunter2",
                "ssl.password=hunter2",
                "url=redis://a:hunter2@host",
                "urls=redis://a:hunter2/x@host",
                "urls=",
                "prefix=",
                "hold=hunter2",
                "hold=0",
                "renew-for=2d",
                "retention=8d",
                "retention=86400",
                "max-retention=91d",
                "shards=hunter2",
                "cluster-name=",
                "deployment=x",
                "timeout=0",
                "retry-for=-1s",
                "wait-for=-1s",
                "confirm-for=0",
                "ssl.bundle=absent",
                "http.profile=x",
                "http.max-request-bytes=0",
                "http.max-response-bytes=1048577",
                "http.replay-headers=Set-Cookie",
                "key-file=absent",
                "allow-plaintext=true"
            })
    void aWrongPropertyFailsTheStartWithItsNameAndNoPassword(String property, CapturedOutput output) {
        var application = new SpringApplicationBuilder(IdemdAutoConfiguration.class, SslAutoConfiguration.class)
                .web(WebApplicationType.NONE)
                .bannerMode(Banner.Mode.OFF)
                .lazyInitialization(true)
                .properties("idemd.urls=redis://host", "idemd.prefix=test:", "idemd.password=hunter2");
        String name = "idemd." + property.split("=")[0];
        assertThat(trace(catchThrowable(
                        () -> application.run("--idemd." + property).close())))
                .contains(name)
                .doesNotContain("hunter2");
        assertThat(output).contains(name).doesNotContain("hunter2");
    }

    @Test
    void theEnvironmentCanHaveForeignVariables() {
        var variables = new SystemEnvironmentPropertySource(
                "pod-systemEnvironment",
                Map.of("IDEMD", "/bin/idemd", "IDEMD_PORT", "tcp://10.0.0.1:7379", "IDEMD_URLS", "redis://host"));
        Contexts.withoutStore()
                .withInitializer(
                        context -> context.getEnvironment().getPropertySources().addFirst(variables))
                .run(context -> assertThat(context).hasSingleBean(RedisStore.class));
    }

    @Test
    void eachPropertyHasMetadata() throws IOException {
        var properties = new ObjectMapper()
                .readTree(new File("target/classes/META-INF/spring-configuration-metadata.json"))
                .get("properties");
        assertThat(properties.findValuesAsText("name")).contains("idemd.cluster-name", "idemd.ssl.bundle");
        assertThat(properties).allMatch(property -> property.hasNonNull("description"));
    }

    @EnableAutoConfiguration
    static class Application {}

    private static String health(BeanFactory context) {
        Object health = ReflectionTestUtils.invokeMethod(
                context.getBean("healthEndpoint"), "healthForPath", (Object) new String[] {"idemd"});
        return ReflectionTestUtils.invokeGetterMethod(health, "status").toString();
    }

    @Test
    void aStoreThatIsDownFailsCallsAndHealthButNotTheStart() {
        try (var server = Idemd.server()) {
            var node = server.primary();
            node.kill();
            on(node.url())
                    .withPropertyValues("idemd.retry-for=0")
                    .withUserConfiguration(Application.class)
                    .run(context -> {
                        assertThat(health(context)).isEqualTo("DOWN");
                        assertFails(
                                Kind.STORE, () -> context.getBean(Counter.class).count("1"));
                        assertThat(context.getBean(MeterRegistry.class)
                                        .get("idem_execute_once")
                                        .tags("name", "count", "outcome", "store")
                                        .timer()
                                        .count())
                                .isOne();
                        node.start();
                        Idemd.await("the indicator is up", () -> health(context).equals("UP"));
                    });
        }
        runner().withPropertyValues("management.health.idemd.enabled=false")
                .run(context -> assertThat(context).doesNotHaveBean("idemdHealthIndicator"));
    }

    @Test
    void aBundleAndALoginReachTheServer(@TempDir Path directory) throws Exception {
        String certificate = directory + "/node.crt";
        String key = directory + "/node.key";
        String authority = directory + "/ca.crt";
        assertThat(new ProcessBuilder(Idemd.REPOSITORY + "/testsuite/clients/make-site", "" + directory, Idemd.HOST)
                        .start()
                        .waitFor())
                .isZero();
        try (var server = Idemd.server(
                "--tls-cert-file",
                certificate,
                "--tls-key-file",
                key,
                "--tls-ca-cert-file",
                authority,
                "--tls-auth-clients",
                "yes")) {
            assertThat(server.primary().ask("ACL SETUSER app on >hunter2 ~* +@all"))
                    .isEqualTo("+OK");
            var runner = on("rediss://" + server.primary().tlsAddress())
                    .withConfiguration(AutoConfigurations.of(SslAutoConfiguration.class))
                    .withPropertyValues(
                            "idemd.username=app",
                            "idemd.password=hunter2",
                            "spring.ssl.bundle.pem.own.truststore.certificate=" + authority,
                            "spring.ssl.bundle.pem.own.keystore.certificate=" + certificate,
                            "spring.ssl.bundle.pem.own.keystore.private-key=" + key);
            // The server ends a handshake after 5 s, so a slow machine needs several tries.
            runner.run(context -> Idemd.await(
                    "the JVM rejects the certificate",
                    () -> trace(catchThrowable(context.getBean(Store.class)::ping))
                            .contains("certification path")));
            runner.withPropertyValues("idemd.ssl.bundle=own", "idemd.retry-for=2m")
                    .run(context -> {
                        assertThat(context.getBean(Counter.class).count("1")).isOne();
                        assertThat(server.primary().ask("CLIENT LIST")).contains("user=app");
                    });
        }
    }

    @Test
    void aBundleRefusesACertificateForAnotherHost(@TempDir Path site) throws Exception {
        var makeSite = new ProcessBuilder(Idemd.REPOSITORY + "/testsuite/clients/make-site", "" + site, "192.0.2.1");
        assertThat(makeSite.start().waitFor()).isZero();
        try (var server = Idemd.server(
                "--tls-cert-file",
                site + "/node.crt",
                "--tls-key-file",
                site + "/node.key",
                "--tls-auth-clients",
                "no")) {
            on("rediss://" + server.nodes().get(0).tlsAddress())
                    .withConfiguration(AutoConfigurations.of(SslAutoConfiguration.class))
                    .withPropertyValues(
                            "idemd.ssl.bundle=own",
                            "spring.ssl.bundle.pem.own.truststore.certificate=" + site + "/ca.crt")
                    .run(context -> Idemd.await(
                            "the JVM rejects the name",
                            () -> trace(catchThrowable(context.getBean(Store.class)::ping))
                                    .contains("subject alternative names")));
        }
    }

    @Test
    void aKeyFileOrAKeyRingBeanEncrypts(@TempDir Path directory) throws IOException {
        String keys =
                "{'fingerprint_secret':'%s','current':'a','keys':{'a':'%s'}}".formatted("1".repeat(64), "2".repeat(64));
        Path file = Files.writeString(directory.resolve("keys"), keys.replace('\'', '"'));
        var withBean = runner(Counter.class).withBean(KeyRing.class, () -> KeyRing.fromFile(file));
        for (var runner : List.of(withBean, runner(Counter.class).withPropertyValues("idemd.key-file=" + file))) {
            runner.run(context -> {
                context.getBean(Counter.class).count("1");
                try (var plain = IdemExecutor.builder(context.getBean(Store.class), "test:")
                        .build()) {
                    assertFails(Kind.UNDECODABLE, () -> plain.run(Call.of("count:1", Codec.bytes()), () -> null));
                }
            });
        }
        assertStartFails(withBean.withPropertyValues("idemd.key-file=" + file), "excludes a KeyRing bean");
    }

    /** Makes a call in the last step of the shutdown, after all listeners and web servers have stopped. */
    record LastCaller(Counter counter) implements DisposableBean {
        @Override
        public void destroy() {
            counter.count("last");
        }
    }

    @Test
    void theExecutorClosesAfterItsCallers() {
        try (var server = Idemd.server()) {
            on(server.urls().get(0))
                    .withUserConfiguration(LastCaller.class)
                    .run(context -> assertThat(context).hasNotFailed());
            assertThat(server.primary().ask("IDEM test:count:last INSPECT")).contains("completed");
        }
    }

    @Test
    void theShutdownWaitsForTheConfirmer() {
        try (var server = Idemd.server()) {
            var node = server.primary();
            on(node.url()).withPropertyValues("idemd.confirm-for=1ms").run(context -> {
                var executor = context.getBean(IdemExecutor.class);
                assertFails(
                        Kind.UNCONFIRMED,
                        () -> executor.run(Call.of("late", Codec.utf8()), () -> {
                            node.kill();
                            return "done";
                        }));
                // One option limits both waits, and only the call's wait may end early.
                ReflectionTestUtils.setField(
                        ReflectionTestUtils.getField(executor, "runner"), "confirmForMs", 120_000L);
                var shutdown = new Thread(context::close);
                shutdown.start();
                Idemd.await(
                        "the shutdown waits or ends",
                        () -> !shutdown.isAlive() || shutdown.getState() == Thread.State.TIMED_WAITING);
                node.start();
                shutdown.join();
            });
            assertThat(node.ask("IDEM test:late INSPECT")).contains("completed");
        }
    }
}

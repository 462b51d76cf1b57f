package io.idemd;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.assertj.core.api.Assertions.assertThat;

import io.idemd.IdemException.Kind;
import io.idemd.testing.Idemd;
import io.lettuce.core.SslOptions;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.function.Function;
import java.util.function.Supplier;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class RedisStoreTest extends Fixture {
    private static final List<Runnable> CLOSERS = new ArrayList<>();

    /** Each close waits a second for Netty, so they run at once. */
    @AfterAll
    static void closeStores() {
        var closing = new Threads(Thread::new);
        CLOSERS.forEach(closer -> closing.newThread(closer).start());
        closing.join();
    }

    private static RedisStore connect(RedisStore.Builder builder) {
        RedisStore store = builder.timeout(LONG).build();
        CLOSERS.add(store::close);
        return store;
    }

    /** Returns the options of a server with the documented users, and with a certificate for the address. */
    private static String[] site(Path directory, String address) throws Exception {
        ProgramTest.run(directory, Idemd.REPOSITORY + "/testsuite/clients/make-site", "" + directory, address);
        Path users = directory.resolve("users.acl");
        Files.writeString(users, Files.readString(users) + "user default on nopass ~* &* +@all\n");
        return new String[] {"--config", directory + "/idemd.toml", "--tls-cert-file", directory + "/node.crt"};
    }

    private static RedisStore.Builder overTls(Idemd servers, Path site) {
        return RedisStore.builder()
                .urls(servers.nodes().stream()
                        .map(node -> "rediss://" + node.tlsAddress())
                        .toList())
                .clusterName(Idemd.CLUSTER_NAME)
                .username("payments")
                .password("CHANGE-payments")
                .ssl(SslOptions.builder()
                        .trustManager(site.resolve("ca.crt").toFile())
                        .handshakeTimeout(LONG)
                        .build());
    }

    @Test
    void aClusterWithTlsFailsOverAndCannotBeReplaced(@TempDir Path site) throws Exception {
        try (Idemd cluster = Idemd.cluster(site(site, Idemd.HOST))) {
            RedisStore redis = connect(overTls(cluster, site));
            IdemExecutor patient = open(options(redis).retryFor(LONG));
            patient.run(call("k"), () -> {
                cluster.nodes().forEach(node -> assertThat(node.ask("ACL LOG")).isEqualTo("*0"));
                var rejected = open(options(connect(overTls(cluster, site).password("Zq9x")))
                        .retryFor(LONG));
                assertThat(trace(fails(Kind.STORE, () -> rejected.run(call("k"), Fixture::mustNotRun))))
                        .contains("WRONGPASS")
                        .doesNotContain("Zq9x");
                cluster.awaitWhole();
                cluster.primary().kill();
                return "done";
            });
            assertThat(patient.run(call("k"), Fixture::mustNotRun)).isEqualTo("done");

            cluster.replace();
            IdemExecutor hasty = open(options(redis).retryFor(Duration.ZERO));
            Idemd.await(
                    "the error names the deployment",
                    () -> fails(Kind.STORE, () -> hasty.run(call("k"), Fixture::mustNotRun))
                            .getMessage()
                            .contains("belongs to the deployment"));
            assertThat(cluster.primary().ask("INFO commandstats")).doesNotContain("cmdstat_sentinel");
        }
    }

    @Test
    void aCertificateForAnotherHostIsRefused(@TempDir Path site) throws Exception {
        try (Idemd server = Idemd.server(site(site, "192.0.2.1"))) {
            RedisStore redis = connect(overTls(server, site));
            // The server can end the slow handshake of a cold JVM.
            Idemd.await(
                    "the error names the certificate",
                    () -> fails(Kind.STORE, redis::ping).getMessage().contains("subject alternative names"));
        }
    }

    @Test
    void theDocumentedUserWorksOnShardsAndPingChecksEachShard(@TempDir Path site) throws Exception {
        String user = Files.readAllLines(Idemd.REPOSITORY.resolve("docs/guides/security.md")).stream()
                .filter(line -> line.startsWith("user payments "))
                .findFirst()
                .orElseThrow();
        try (Idemd a = Idemd.server("--shard", "yes");
                Idemd b = Idemd.server("--shard", "yes")) {
            List<Idemd.Node> nodes = List.of(a.nodes().get(0), b.nodes().get(0));
            ProgramTest.run(
                    site,
                    Idemd.program().resolveSibling("idemctl").toString(),
                    "shards",
                    "create",
                    nodes.get(0).address(),
                    nodes.get(1).address());
            nodes.forEach(node -> node.ask(user.replaceFirst("user", "ACL SETUSER")));
            RedisStore redis = connect(RedisStore.builder()
                    .urls(a.urls())
                    .shards(true)
                    .username("payments")
                    .password("CHANGE-payments"));
            IdemExecutor sharded = open(options(redis).retryFor(LONG));
            List.of("{a}", "{b}", "{}{a}", "é").forEach(key -> sharded.run(call(key), () -> ""));
            redis.ping();
            assertThat(sharded.sweep("", TEXT, abandoned -> Resolution.unknown()))
                    .isEmpty();
            nodes.forEach(node -> assertThat(node.ask("ACL LOG")).isEqualTo("*0"));
            nodes.get(1).kill();
            fails(Kind.STORE, redis::ping);
            IdemExecutor hasty = open(options(redis));
            List<String> lines = logged(() -> {
                for (int round = 0; round < 2; round++) {
                    fails(Kind.STORE, () -> hasty.run(call("{a}"), Fixture::mustNotRun));
                    assertThat(hasty.run(call("{b}"), Fixture::mustNotRun)).isEmpty();
                }
            });
            assertThat(lines)
                    .filteredOn(line -> line.contains("is unavailable"))
                    .singleElement()
                    .asString()
                    .contains(nodes.get(1).address())
                    .doesNotContain("CHANGE-payments");
        }
    }

    // https://github.com/redis/lettuce/issues/1733
    // https://github.com/redis/lettuce/issues/2046
    @Test
    void threadsAreFewAndDaemonsAndEndWithClose() {
        try (Idemd server = Idemd.server()) {
            Set<Thread> before = Thread.getAllStackTraces().keySet();
            Supplier<List<Thread>> added = () -> Thread.getAllStackTraces().keySet().stream()
                    .filter(thread -> !before.contains(thread))
                    // The JVM and the test runner start threads at any time.
                    .filter(thread -> thread.getName().matches("(idemd|lettuce).*"))
                    .toList();
            RedisStore redis = connect(RedisStore.builder().urls(server.urls()));
            IdemExecutor executor = open(options(redis).retryFor(LONG));
            assertThat(added.get()).isEmpty();
            String large = "x".repeat(4 << 20);
            for (int connections = 0; connections < 3; connections++) {
                assertThat(executor.run(call("k"), () -> large).equals(large)).isTrue();
                server.nodes().get(0).ask("CLIENT KILL TYPE normal");
            }
            List<Thread> own = added.get();
            assertThat(own).hasSize(3).allMatch(Thread::isDaemon);
            executor.close(Duration.ZERO);
            redis.close();
            assertThat(own).noneMatch(Thread::isAlive);
            assertThat(added.get()).isEmpty();
            fails(Kind.STORE, redis::ping);
        }
    }

    @Test
    void closeReleasesACallerThatWaitsForASilentServer() throws Exception {
        try (var listener = new ServerSocket(0, 1, InetAddress.getByName("127.0.0.1"))) {
            RedisStore redis = connect(RedisStore.builder().urls("redis://localhost:" + listener.getLocalPort()));
            Future<?> caller = threads.submit(() -> fails(Kind.STORE, redis::ping));
            try (Socket socket = listener.accept()) {
                socket.getInputStream().read();
                redis.close();
                caller.get();
            }
        }
    }

    /** The pause stands for the class loading of a cold JVM. */
    @Test
    void aBlockedEventLoopDoesNotUseUpATimeout() throws Exception {
        var transport = new Transport(
                new Settings(RedisStore.builder().urls("redis://a").timeout(Duration.ofMillis(50))));
        CLOSERS.add(transport::close);
        BlockingQueue<String> events = new LinkedBlockingQueue<>();
        transport.loop.execute(() -> {
            transport.limit(() -> events.add("timeout"));
            Time.sleep(100);
            transport.loop.schedule(() -> events.add("reply"), 10, MILLISECONDS);
        });
        assertThat(List.of(events.take(), events.take())).containsExactly("reply", "timeout");
    }

    // https://github.com/redis/lettuce/issues/2254
    @Test
    void urlsKeepSpecialCharacters() {
        String start = "redis://app:a%40%23+%2525@";
        var settings = new Settings(
                RedisStore.builder().urls(start + "idem_1", start + "[::1]:7/0").shards(true));
        assertThat(settings.login).map(Store::text).containsExactly("app", "a@#+%25");
        assertThat(settings.seeds).containsExactly(new Address("idem_1", 6379), new Address("::1", 7));
    }

    @Test
    void aWrongOptionFailsAtConstruction() {
        Map<String, Function<RedisStore.Builder, RedisStore.Builder>> mistakes = Map.of(
                "several urls", builder -> builder.urls("redis://a", "redis://b"),
                "same scheme",
                        builder -> builder.urls("redis://a", "rediss://b").shards(true),
                "each of urls", builder -> builder.urls("redis://a/1"),
                "ssl needs", builder -> builder.ssl(SslOptions.create()),
                "clusterName", builder -> builder.shards(true).clusterName("idem"),
                "username", builder -> builder.username("payments"),
                "deployment", builder -> builder.deployment("production"),
                "timeout", builder -> builder.timeout(Duration.ZERO));
        mistakes.forEach((words, mistake) -> {
            RedisStore.Builder builder = mistake.apply(RedisStore.builder().urls("redis://a"));
            assertThat(fails(Kind.INVALID, builder::build)).hasMessageContaining(words);
        });
    }
}

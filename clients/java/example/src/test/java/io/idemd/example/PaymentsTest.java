package io.idemd.example;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.catchThrowable;
import static org.assertj.core.api.Assertions.contentOf;

import io.idemd.spring.Postgres;
import io.idemd.testing.Idemd;
import java.io.File;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.TopicPartition;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.SingleConnectionDataSource;
import org.springframework.util.StringUtils;

/** One scenario has all faults, because each broker and each JVM takes seconds to start. */
class PaymentsTest {
    private static final boolean IS_LONG = "1".equals(System.getenv("IDEM_LONG"));
    private static final int ORDERS = IS_LONG ? 100 : 12;
    private static final String CARD = "tok_secret";

    private final List<Process> services = new ArrayList<>();
    private final Set<String> expected = new HashSet<>();

    @TempDir
    Path directory;

    @AutoClose
    Postgres postgres;

    @AutoClose
    Idemd idemd;

    @AutoClose
    Broker broker;

    @AutoClose
    SingleConnectionDataSource connection;

    private JdbcTemplate database;
    /** The creation time of all orders, which follows the start of the cluster. */
    private Instant createdAt;

    static Stream<List<String>> bootVersions() {
        return IS_LONG
                ? Stream.of(List.of("4", "4", "4"), List.of("3.5", "3.5", "3.5"))
                : Stream.of(List.of("4", "3.5", "4"));
    }

    @ParameterizedTest
    @MethodSource("bootVersions")
    void eachOrderIsChargedOnce(List<String> versions) throws Exception {
        postgres = new Postgres();
        // PostgreSQL leaves the process group, so a signal to that group would miss it.
        Runtime.getRuntime().addShutdownHook(new Thread(() -> catchThrowable(postgres::close)));
        idemd = Idemd.cluster();
        broker = new Broker("charges", "refunds", "charges-dlt", "refunds-dlt", "kept");
        createdAt = Instant.now();
        connection = new SingleConnectionDataSource(postgres.url(), true);
        database = new JdbcTemplate(connection);
        try {
            Gate first = launch(versions.get(0));
            Gate second = launch(versions.get(1));
            reached(first).open();
            commitsFailDuringARebalance(second);
            Gate third = launch(versions.get(2));
            // Both steps wait for more than ten redeliveries, so they overlap.
            Gate inserted = shut("inserted.slow");
            List<String> copies = sendToBothConsumers("slow");
            theMessageOfACallerIsKept();
            anOpenTransactionOutlivesItsHold(inserted, copies);
            aWorkerReachesTheDatabaseAfterItsHold();
            thePrimaryDiesBeforeComplete();
            refundsHaveTheIdsOfCharges();
            consumersDieAfterTheirCommits(third);
            onlyPermanentErrorsAreDeadLetters();
            theClusterLosesAllRecords();
            versions.forEach(version -> assertThat(logs()).contains("Boot " + version + "."));
            assertThat(logs()).doesNotContain(CARD);
        } catch (Exception | AssertionError e) {
            System.out.println(logs());
            throw e;
        }
    }

    private void commitsFailDuringARebalance(Gate secondService) throws Exception {
        // A deferred trigger runs in COMMIT.
        database.execute("""
        CREATE TABLE refused AS SELECT 'refused' AS order_id;
        CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
          IF NEW.order_id IN (TABLE refused) THEN RAISE 'the commit is refused'; END IF;
          RETURN NULL;
        END $$;
        CREATE CONSTRAINT TRIGGER refuse AFTER INSERT ON ledger INITIALLY DEFERRED
          FOR EACH ROW EXECUTE FUNCTION refuse();
        """);
        Gate rollback = shut("rollback.undone");
        // Each consumer gets one of these partitions.
        send("charge", 0, "refused");
        send("charge", 3, "refused");
        send("charge", 1, "undone");
        sendDuplicates("charge", "early");
        await("a commit has failed", () -> logs().contains("the commit is refused"));

        broker.awaitMembers("charges", 1);
        reached(secondService).open();
        broker.awaitMembers("charges", 2);
        await("a blocked message has moved", () -> log(1).contains("@0 failed"));
        assertThat(record("refused")).doesNotContain("completed");
        database.update("DELETE FROM refused");
        assertAllProcessed();
        assertThat(rollback.isReached()).isTrue();
        assertThat(logs()).contains("UnexpectedRollbackException");
    }

    private void theMessageOfACallerIsKept() throws Exception {
        database.update("INSERT INTO refused VALUES ('kept')");
        String kept = broker.send("kept", 0, json("kept", 100));
        await("the message has more than ten deliveries", () -> failures(kept) > 10);
        assertThat(broker.isCommitted(new TopicPartition("kept", 0))).isFalse();

        database.update("DELETE FROM refused");
        expected.add("charge kept");
    }

    private void anOpenTransactionOutlivesItsHold(Gate inserted, List<String> copies) throws Exception {
        reached(inserted);
        await(
                "a copy has more than ten redeliveries",
                () -> copies.stream()
                        .anyMatch(copy -> failures(copy) > 11 && logs().contains(copy + " failed with ABANDONED")));
        inserted.open();
        assertAllProcessed();
    }

    private void aWorkerReachesTheDatabaseAfterItsHold() throws Exception {
        Gate begun = shut("begun.late");
        sendToBothConsumers("late");
        reached(begun);
        await("the other consumer has charged the order", () -> ledger().contains("charge late"));
        begun.open();
        assertAllProcessed();
    }

    private void thePrimaryDiesBeforeComplete() throws Exception {
        Gate committed = shut("committed.failover");
        sendToBothConsumers("failover");
        reached(committed);
        idemd.awaitWhole();
        Idemd.Node primary = idemd.primary();
        primary.kill();
        committed.open();
        sendDuplicates("charge", "early");
        sendDuplicates("charge", "later");
        assertAllProcessed();
    }

    private void refundsHaveTheIdsOfCharges() throws Exception {
        sendDuplicates("refund", "early");
        assertAllProcessed();
    }

    private void consumersDieAfterTheirCommits(Gate thirdService) throws Exception {
        Gate committed = shut("committed.before");
        Gate completed = shut("completed.after");
        send("charge", 0, "before");
        send("charge", 3, "after");
        reached(committed);
        reached(completed);
        services.subList(0, 2).forEach(PaymentsTest::kill);

        assertThat(ledger()).contains("charge before", "charge after");
        assertThat(record("before")).contains("pending");
        assertThat(record("after")).contains("completed");
        assertThat(broker.isCommitted(new TopicPartition("charges", 0))).isFalse();
        assertThat(broker.isCommitted(new TopicPartition("charges", 3))).isFalse();

        broker.evictMembers("charges");
        reached(thirdService).open();
        assertAllProcessed();
        assertThat(record("before")).contains("completed");
    }

    private void onlyPermanentErrorsAreDeadLetters() throws Exception {
        List<String> letters = List.of(json("early0", 999), json("", 100), CARD);
        for (String letter : letters) {
            broker.send("charges", 0, letter);
        }
        send("charge", 0, "last");
        assertAllProcessed();
        assertThat(broker.read("charges-dlt")).extracting(ConsumerRecord::value).hasSameElementsAs(letters);
        assertThat(broker.read("refunds-dlt")).isEmpty();
        assertThat(logs()).contains("failed with CONFLICT", "failed with INVALID");
    }

    private void theClusterLosesAllRecords() throws Exception {
        await("FLUSHALL succeeds", () -> idemd.primary().ask("FLUSHALL").equals("+OK"));
        send("charge", 0, "last");
        send("charge", 1, "delayed");
        assertAllProcessed();
    }

    private void assertAllProcessed() {
        broker.awaitAllCommitted();
        assertThat(ledger()).containsExactlyInAnyOrderElementsOf(expected);
    }

    private List<String> ledger() {
        return database.queryForList("SELECT kind || ' ' || order_id FROM ledger", String.class);
    }

    /** Repeats INSPECT after an error, because a stall of the machine can cause a failover. */
    private String record(String id) {
        var reply = new String[1];
        await("INSPECT is answered", () -> {
            try {
                reply[0] = idemd.primary().ask("IDEM payments:charge:" + id + " INSPECT");
                return !reply[0].isEmpty() && !reply[0].startsWith("-");
            } catch (UncheckedIOException e) {
                return false;
            }
        });
        return reply[0];
    }

    private String send(String kind, int partition, String id) throws Exception {
        expected.add(kind + " " + id);
        return broker.send(kind + "s", partition, json(id, 100));
    }

    /** Kafka's range assignor gives the first and the last partition to different consumers. */
    private List<String> sendToBothConsumers(String id) throws Exception {
        return List.of(send("charge", 0, id), send("charge", 3, id));
    }

    private void sendDuplicates(String kind, String prefix) throws Exception {
        for (int i = 0; i < ORDERS; i++) {
            for (int shift : List.of(0, 0, 2)) {
                send(kind, (i + shift) % Broker.PARTITIONS, prefix + i);
            }
        }
    }

    private String json(String id, int cents) {
        return "{\"id\": \"%s\", \"card\": \"%s\", \"cents\": %s, \"createdAt\": \"%s\"}"
                .formatted(id, CARD, cents, createdAt);
    }

    /** Starts a service, and returns the gate before its listeners. */
    private Gate launch(String version) throws IOException {
        int index = services.size();
        Gate start = shut("start." + index);
        String libraries = Files.readString(Path.of(version.equals("4") ? "." : "boot3", "target", "classpath"));
        var command = new ProcessBuilder(
                System.getProperty("java.home") + "/bin/java",
                "-XX:+UseSerialGC",
                "-XX:TieredStopAtLevel=1",
                "-Xmx256m",
                "-Dgates=" + directory,
                "-Dservice=" + index,
                "--class-path=" + String.join(File.pathSeparator, "target/classes", "target/test-classes", libraries),
                Faults.class.getName(),
                "--idemd.urls=" + String.join(",", idemd.urls()),
                "--idemd.cluster-name=" + Idemd.CLUSTER_NAME,
                // A hold that ends too early costs only a redelivery.
                "--idemd.hold=3s",
                // A gate stands for a paused process, which would not renew its hold.
                "--idemd.renew-for=0",
                // The faults last until the test ends them, which can take long on a busy machine.
                "--payments.retries=1000",
                "--spring.datasource.url=" + postgres.url(),
                "--spring.sql.init.mode=" + (index == 0 ? "always" : "never"),
                "--spring.kafka.bootstrap-servers=" + broker.address(),
                "--spring.kafka.consumer.fetch-max-wait=100ms",
                "--spring.kafka.consumer.heartbeat-interval=500ms",
                "--spring.kafka.consumer.properties.session.timeout.ms=300000");
        services.add(command.redirectErrorStream(true)
                .redirectOutput(directory.resolve(index + ".log").toFile())
                .start());
        return start;
    }

    private Gate shut(String name) throws IOException {
        return new Gate(directory, name).shut();
    }

    private Gate reached(Gate gate) {
        await("a service reaches " + gate.name(), gate::isReached);
        return gate;
    }

    private void await(String description, Callable<Boolean> condition) {
        Idemd.await(description, () -> {
            assertThat(services)
                    .as("only SIGKILL ends a service")
                    .allMatch(service -> service.isAlive() || service.exitValue() == 137);
            return condition.call();
        });
    }

    private int failures(String message) {
        return StringUtils.countOccurrencesOf(logs(), message + " failed");
    }

    private String logs() {
        return IntStream.range(0, services.size()).mapToObj(this::log).collect(Collectors.joining("\n"));
    }

    private String log(int service) {
        return contentOf(directory.resolve(service + ".log").toFile(), ISO_8859_1);
    }

    private static void kill(Process service) {
        service.destroyForcibly().onExit().join();
    }

    @AfterEach
    void killServices() {
        services.forEach(PaymentsTest::kill);
    }
}

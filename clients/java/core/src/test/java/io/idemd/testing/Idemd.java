package io.idemd.testing;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;

/** Real servers for the tests of all modules. Another module depends on idemd-core with the type test-jar. */
public final class Idemd implements AutoCloseable {
    public static final String CLUSTER_NAME = "idem";
    /** Maven runs the tests in the directory of their module. */
    public static final Path REPOSITORY = Path.of("../../..").toAbsolutePath().normalize();

    private static final long PID = ProcessHandle.current().pid();
    /** Each JVM has its own loopback address, so no other process takes the port of a killed server. */
    public static final String HOST = "127." + (100 + (PID >> 16)) + "." + (PID >> 8 & 255) + "." + (PID & 255);

    private static final Path DATA =
            Path.of(System.getenv().getOrDefault("IDEM_TEST_DATA", System.getProperty("java.io.tmpdir")));

    private static final AtomicInteger NEXT_PORT = new AtomicInteger(21_000);

    private final List<Node> nodes = new ArrayList<>();
    private final Path directory = unchecked(() -> Files.createTempDirectory(DATA, "idemd-"));

    private Idemd(int size) {
        IntStream.range(0, size).forEach(index -> nodes.add(new Node()));
        Runtime.getRuntime().addShutdownHook(new Thread(this::close));
    }

    /** Starts one server. */
    public static Idemd server(String... options) {
        Idemd server = new Idemd(1);
        Node node = server.nodes.get(0);
        Collections.addAll(node.options, options);
        node.start();
        return server;
    }

    /** Starts three nodes, and waits until the cluster can lose one. */
    public static Idemd cluster(String... options) {
        Idemd cluster = new Idemd(3);
        boolean usesTls = List.of(options).contains("--tls-cert-file");
        String addresses = cluster.nodes.stream()
                .map(usesTls ? Node::tlsAddress : Node::address)
                .collect(Collectors.joining(","));
        for (Node node : cluster.nodes) {
            Collections.addAll(node.options, "--cluster-nodes", addresses);
            Collections.addAll(node.options, options);
            node.launch();
        }
        cluster.awaitWhole();
        return cluster;
    }

    public List<Node> nodes() {
        return nodes;
    }

    public List<String> urls() {
        return nodes.stream().map(Node::url).toList();
    }

    /** Waits for a running node that is the primary. */
    public Node primary() {
        return awaitNode("role:master");
    }

    /** Waits until all three nodes are members. */
    public void awaitWhole() {
        await("all nodes are members", () -> {
            Node primary = primary();
            if (primary.info().stream().anyMatch(line -> line.matches("cluster_rejoin_waits:.+"))) {
                // On a busy machine, repeated removals can double a node's wait beyond any test.
                primary.ask("CONFIG SET member-rejoin-ms 0");
                Thread.sleep(100);
                primary.ask("CONFIG SET member-rejoin-ms 10000");
            }
            return primary.info().contains("cluster_members:3");
        });
    }

    /** Replaces the servers with another deployment at the same addresses. */
    public void replace() {
        close();
        unchecked(() -> Files.createDirectory(directory));
        nodes.forEach(Node::launch);
        primary();
    }

    private Node awaitNode(String... lines) {
        var found = new AtomicReference<Node>();
        await("a node reports " + List.of(lines), () -> {
            nodes.stream()
                    .filter(node -> node.info().containsAll(List.of(lines)))
                    .findFirst()
                    .ifPresent(found::set);
            return found.get() != null;
        });
        return found.get();
    }

    /** Polls a condition for two minutes. */
    public static void await(String description, Callable<Boolean> condition) {
        long start = System.nanoTime();
        while (!unchecked(condition)) {
            if (System.nanoTime() - start > SECONDS.toNanos(120)) {
                throw new AssertionError("timed out waiting until " + description);
            }
            LockSupport.parkNanos(MILLISECONDS.toNanos(20));
        }
    }

    @Override
    public void close() {
        nodes.forEach(Node::kill);
        if (Files.exists(directory)) {
            try (Stream<Path> paths = unchecked(() -> Files.walk(directory))) {
                paths.sorted(Comparator.reverseOrder())
                        .forEach(path -> path.toFile().delete());
            }
        }
    }

    /** The other programs are beside this one. */
    public static Path program() {
        String target = System.getenv().getOrDefault("CARGO_TARGET_DIR", REPOSITORY + "/target");
        return Path.of(System.getenv().getOrDefault("IDEMD", target + "/debug/idemd"));
    }

    private static <T> T unchecked(Callable<T> action) {
        try {
            return action.call();
        } catch (Exception e) {
            throw new IllegalStateException(e);
        }
    }

    public final class Node {
        private final int port = NEXT_PORT.getAndIncrement();
        private final Path log = directory.resolve(port + ".log");
        private final List<String> options = new ArrayList<>();
        private volatile Process process;

        private Node() {}

        public String address() {
            return HOST + ":" + port;
        }

        /** The node listens here if its options include --tls-cert-file. */
        public String tlsAddress() {
            return HOST + ":" + (port + 1000);
        }

        public String url() {
            return "redis://" + address();
        }

        /** Starts a killed node with its data, and waits until it has loaded them. */
        public void start() {
            launch();
            await(address() + " has started", () -> info().contains("loading:0"));
        }

        private void launch() {
            List<String> command = new ArrayList<>(List.of(program().toString(), "--dir", directory + "/" + port));
            Collections.addAll(command, "--bind", HOST, "--port", "" + port, "--wal-segment-bytes", "1mb");
            // The node suspects no other node, so a busy machine cannot move a primary. A kill still causes a failover.
            Collections.addAll(command, "--member-timeout-ms=50000", "--failover-timeout-ms=60000");
            Collections.addAll(command, "--member-lag-ms=0", "--auto-init=yes");
            command.addAll(options);
            if (System.getenv("IDEM_TEST_CONFIG") != null && !options.contains("--config")) {
                Collections.addAll(command, "--config", System.getenv("IDEM_TEST_CONFIG"));
            }
            if (options.contains("--tls-cert-file")) {
                Collections.addAll(command, "--tls-port", "" + (port + 1000));
            }
            process = unchecked(
                    new ProcessBuilder(command).redirectErrorStream(true).redirectOutput(log.toFile())::start);
        }

        /** Sends SIGKILL, and waits for the exit. */
        public void kill() {
            Process running = process;
            process = null;
            if (running != null) {
                running.destroyForcibly().onExit().join();
            }
        }

        /** Sends an inline command as the default user. Returns the raw RESP2 reply, without its last line break. */
        public String ask(String command) {
            try (Socket socket = new Socket(HOST, port)) {
                socket.setSoTimeout(120_000);
                socket.getOutputStream().write((command + "\r\nQUIT\r\n").getBytes(UTF_8));
                return new String(socket.getInputStream().readAllBytes(), UTF_8).replaceFirst("\r\n\\+OK\r\n$", "");
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        }

        private List<String> info() {
            Process running = process;
            if (running != null && !running.isAlive()) {
                throw new AssertionError("idemd exited: " + unchecked(() -> Files.readString(log)));
            }
            try {
                return ask("INFO").lines().toList();
            } catch (UncheckedIOException e) {
                return List.of();
            }
        }
    }
}

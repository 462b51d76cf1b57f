package io.idemd.spring.rabbit;

import io.idemd.testing.Idemd;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.springframework.util.FileSystemUtils;

/** A RabbitMQ broker on free loopback ports, from the installation of {@code clients/java/check install}. */
final class RabbitMq implements AutoCloseable {
    static final String HOST = "127.0.0.1";

    private static final Path PROGRAMS =
            Path.of(System.getenv().getOrDefault("CARGO_TARGET_DIR", Idemd.REPOSITORY + "/target"), "rabbitmq", "bin");

    final int port = freePort();

    private final Path directory = Files.createTempDirectory("idemd-rabbitmq");
    private final List<Process> processes = new ArrayList<>();

    RabbitMq() throws IOException {
        if (!Files.exists(PROGRAMS)) {
            throw new IOException(PROGRAMS + " is missing; run clients/java/check install");
        }
        Runtime.getRuntime().addShutdownHook(new Thread(this::close));
        // By default, the broker looks for a consumer's timeout only once a minute.
        Path config = Files.writeString(
                directory.resolve("advanced.config"), "[{rabbit, [{channel_tick_interval, 200}]}].\n");
        int mapperPort = freePort();
        Map<String, String> environment = Map.ofEntries(
                Map.entry("PATH", PROGRAMS + ":" + System.getenv("PATH")),
                Map.entry("HOME", directory.toString()),
                Map.entry("ERL_EPMD_ADDRESS", HOST),
                Map.entry("ERL_EPMD_PORT", "" + mapperPort),
                Map.entry("RABBITMQ_ADVANCED_CONFIG_FILE", config.toString()),
                Map.entry("RABBITMQ_DIST_PORT", "" + freePort()),
                Map.entry("RABBITMQ_ENABLED_PLUGINS_FILE", directory + "/plugins"),
                Map.entry("RABBITMQ_LOG_BASE", directory + "/log"),
                Map.entry("RABBITMQ_MNESIA_BASE", directory + "/data"),
                Map.entry("RABBITMQ_NODENAME", "starter@localhost"),
                Map.entry("RABBITMQ_NODE_IP_ADDRESS", HOST),
                Map.entry("RABBITMQ_NODE_PORT", "" + port));
        // Unless Erlang finds its port mapper running, it starts one as a daemon, which would outlive the tests.
        start("epmd", mapperPort, environment);
        start("rabbitmq-server", port, environment);
    }

    private void start(String program, int programPort, Map<String, String> environment) throws IOException {
        Path log = directory.resolve(program + ".log");
        var command = new ProcessBuilder(PROGRAMS.resolve(program).toString());
        command.environment().putAll(environment);
        Process process =
                command.redirectErrorStream(true).redirectOutput(log.toFile()).start();
        processes.add(process);
        Idemd.await(program + " listens", () -> {
            if (!process.isAlive()) {
                throw new AssertionError(program + " exited: " + Files.readString(log));
            }
            return isListening(programPort);
        });
    }

    private static boolean isListening(int port) {
        try (var _ = new Socket(HOST, port)) {
            return true;
        } catch (IOException e) {
            return false;
        }
    }

    private static int freePort() throws IOException {
        try (var socket = new ServerSocket(0, 1, InetAddress.getByName(HOST))) {
            return socket.getLocalPort();
        }
    }

    /** The broker is a descendant of its start script. */
    @Override
    public void close() {
        for (Process process : processes.reversed()) {
            process.descendants().toList().forEach(ProcessHandle::destroyForcibly);
            process.destroyForcibly().onExit().join();
        }
        FileSystemUtils.deleteRecursively(directory.toFile());
    }
}

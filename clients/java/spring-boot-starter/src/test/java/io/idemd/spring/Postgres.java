package io.idemd.spring;

import java.io.IOException;
import java.net.ServerSocket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import org.springframework.util.FileSystemUtils;

/** A PostgreSQL server with an empty database. The class needs only the JDK and spring-core. */
public final class Postgres implements AutoCloseable {
    private final Path directory = Files.createTempDirectory("idemd-postgres");
    private final Path programs = Path.of(run(List.of("pg_config", "--bindir")).strip());
    private int port;

    /** Starts the server on a free loopback port. */
    public Postgres() throws IOException {
        control("initdb", "--username=test", "--auth=trust", "--locale=C", "--no-sync");
        for (int attempt = 1; ; attempt++) {
            try (var socket = new ServerSocket(0)) {
                port = socket.getLocalPort();
            }
            try {
                control(
                        "pg_ctl",
                        "start",
                        "-t",
                        "120",
                        "-l",
                        directory + "/log",
                        "-o",
                        "-F -h 127.0.0.1 -k '' -p " + port);
                return;
            } catch (IOException e) {
                // Another process can take the port first.
                if (attempt == 3) {
                    throw new IOException(Files.readString(directory.resolve("log")), e);
                }
            }
        }
    }

    /** Returns the JDBC URL, which includes the user. */
    public String url() {
        return "jdbc:postgresql://127.0.0.1:" + port + "/postgres?user=test&sslmode=disable";
    }

    @Override
    public void close() throws IOException {
        control("pg_ctl", "stop", "-m", "immediate");
        FileSystemUtils.deleteRecursively(directory);
    }

    private void control(String program, String... arguments) throws IOException {
        var command = new ArrayList<String>();
        // PostgreSQL refuses to run as root. A user namespace gives it another id with the same access.
        if (System.getProperty("user.name").equals("root")) {
            Collections.addAll(command, "unshare", "--map-user=65534", "--map-group=65534");
        }
        Collections.addAll(command, programs.resolve(program).toString(), "-D", directory + "/data");
        Collections.addAll(command, arguments);
        run(command);
    }

    private static String run(List<String> command) throws IOException {
        Process process = new ProcessBuilder(command).redirectErrorStream(true).start();
        String output = new String(process.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        if (process.onExit().join().exitValue() != 0) {
            throw new IOException(command + " failed: " + output);
        }
        return output;
    }
}

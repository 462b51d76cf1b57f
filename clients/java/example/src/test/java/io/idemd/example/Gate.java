package io.idemd.example;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.locks.LockSupport;

/** Stops the first thread of any process that reaches it. Its state is a file. */
record Gate(Path directory, String name) {
    Gate shut() throws IOException {
        Files.createFile(directory.resolve(name));
        return this;
    }

    /** Returns true to the first caller after {@link #shut}. */
    boolean reach() {
        return directory.resolve(name).toFile().renameTo(reached().toFile());
    }

    boolean isReached() {
        return reached().toFile().exists();
    }

    void open() throws IOException {
        Files.delete(reached());
    }

    /** Ignores an interrupt and keeps it, as a blocked JDBC call does. */
    void pass() {
        if (reach()) {
            boolean interrupted = false;
            while (isReached()) {
                interrupted |= Thread.interrupted();
                LockSupport.parkNanos(20_000_000);
            }
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    private Path reached() {
        return directory.resolve(name + ".reached");
    }
}

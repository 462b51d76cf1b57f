package io.idemd;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.BooleanSupplier;

/** Keeps the records: a {@link RedisStore}, or a {@link MemoryStore} in tests. Threads and executors can share it. */
public abstract class Store implements AutoCloseable {
    static final int RESULT_BYTES_MAX = 4 << 20;

    Store() {}

    /**
     * Checks that the server, or the primary of the cluster or of each shard, replies. It does not retry.
     *
     * @throws IdemException of the kind {@code STORE} otherwise
     */
    public abstract void ping();

    /** Closes the store's connections, and waits for the end of its threads. Close its executors first. */
    @Override
    public abstract void close();

    /**
     * Sends IDEM at most once, without blocking. The future always ends, and an integer reply is a list of one Long.
     * Connecting takes time, so {@code onSend} runs directly before the write. It can still replace an argument,
     * and it withdraws the command with false.
     */
    abstract CompletableFuture<List<Object>> send(List<byte[]> arguments, BooleanSupplier onSend);

    /** Sends a command whose reply is 0 or 1. */
    final CompletableFuture<Boolean> sendForFlag(List<byte[]> arguments, BooleanSupplier onSend) {
        return send(arguments, onSend).thenApply(reply -> {
            if (reply.size() == 1 && reply.get(0) instanceof Long flag && (flag == 0 || flag == 1)) {
                return flag == 1;
            }
            throw StoreFailure.unexpectedReply();
        });
    }

    /** Sends one step of IDEMSCAN for the abandoned records of a name, to the primary of the slot. */
    abstract CompletableFuture<List<Object>> scan(int slot, byte[] cursor, String prefix, String name);

    /** Looks the primaries up anew, and returns one slot of each. Without shards, all keys have the slot 0. */
    CompletableFuture<List<Integer>> shards() {
        return CompletableFuture.completedFuture(List.of(0));
    }

    int slotOf(byte[] key) {
        return 0;
    }

    /** Names the slot's server for the log, as far as it is known. */
    String addressOf(int slot) {
        return "in memory";
    }

    static List<byte[]> words(Object... values) {
        List<byte[]> words = new ArrayList<>();
        for (Object value : values) {
            words.add(value instanceof byte[] bytes ? bytes : value.toString().getBytes(UTF_8));
        }
        return words;
    }

    static String text(Object word) {
        return new String((byte[]) word, UTF_8);
    }
}

package io.idemd;

import io.idemd.IdemException.Kind;
import io.idemd.Link.Verb;
import io.lettuce.core.SslOptions;
import io.lettuce.core.cluster.SlotHash;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BooleanSupplier;
import java.util.function.Function;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/**
 * A store on one idemd server, a cluster or shards. It connects on demand, and shares one connection per node.
 *
 * <p>The store pins the first deployment id that it sees, and sends no IDEM command to another deployment.
 */
public final class RedisStore extends Store {
    private static final Pattern GLOB_SPECIAL = Pattern.compile("[\\\\*?\\[\\]]");
    private static final int SCAN_COUNT = 1000;

    private final Settings settings;
    private final ReentrantLock lock = new ReentrantLock();
    private volatile Router router;
    private boolean isClosed;

    private RedisStore(Settings settings) {
        this.settings = settings;
    }

    /** {@return a builder, which needs at least {@code urls}} */
    public static Builder builder() {
        return new Builder();
    }

    @Override
    public void ping() {
        try {
            router().ping().join();
        } catch (CompletionException | StoreFailure e) {
            throw IdemException.plain(
                    Kind.STORE,
                    "the server is unavailable: " + StoreFailure.of(e).getMessage());
        }
    }

    @Override
    public void close() {
        lock.lock();
        try {
            if (router != null && !isClosed) {
                router.close();
            }
        } finally {
            isClosed = true;
            lock.unlock();
        }
    }

    @Override
    CompletableFuture<List<Object>> send(List<byte[]> arguments, BooleanSupplier onSend) {
        return request(router -> router.send(slotOf(arguments.get(0)), Verb.IDEM, arguments, onSend));
    }

    @Override
    CompletableFuture<List<Object>> scan(int slot, byte[] cursor, String prefix, String name) {
        String pattern = GLOB_SPECIAL.matcher(prefix).replaceAll("\\\\$0") + "*";
        List<byte[]> arguments = words(cursor, "MATCH", pattern, "NAME", name, "COUNT", SCAN_COUNT, "ABANDONED");
        return request(router -> router.send(slot, Verb.IDEMSCAN, arguments, () -> true));
    }

    @Override
    CompletableFuture<List<Integer>> shards() {
        return settings.hasFailover() ? request(Router::shards) : super.shards();
    }

    @Override
    int slotOf(byte[] key) {
        return settings.shards ? SlotHash.getSlot(key) : 0;
    }

    @Override
    String addressOf(int slot) {
        Address primary = router == null ? null : router.knownPrimary(slot);
        return primary == null
                ? settings.seeds.stream().map(Address::toString).collect(Collectors.joining(", "))
                : primary.toString();
    }

    private <T> CompletableFuture<T> request(Function<Router, CompletableFuture<T>> request) {
        try {
            return request.apply(router());
        } catch (StoreFailure e) {
            return CompletableFuture.failedFuture(e);
        }
    }

    /** An unused store starts no thread. */
    private Router router() {
        if (router == null) {
            lock.lock();
            try {
                if (isClosed) {
                    throw StoreFailure.closed();
                }
                if (router == null) {
                    router = new Router(settings);
                }
            } finally {
                lock.unlock();
            }
        }
        return router;
    }

    /** The options of a store. */
    public static final class Builder {
        List<String> urls = List.of();
        String clusterName;
        boolean shards;
        String username;
        String password;
        String deployment;
        Duration timeout;
        SslOptions ssl;

        private Builder() {}

        /**
         * Sets the server, or the nodes of a cluster or of shards. All URLs need the same scheme and login.
         *
         * @param urls each is {@code redis://[[user]:password@]host[:port]}, or the same with {@code rediss} for TLS
         * @return this builder
         */
        public Builder urls(String... urls) {
            return urls(Arrays.asList(Check.given("urls", urls)));
        }

        /**
         * Acts like {@link #urls(String...)}.
         *
         * @param urls at least one URL
         * @return this builder
         */
        public Builder urls(List<String> urls) {
            this.urls = Check.given("urls", urls);
            return this;
        }

        /**
         * Follows the primary of a cluster. List all nodes in {@code urls}.
         *
         * @param clusterName the servers' option {@code cluster-name}
         * @return this builder
         */
        public Builder clusterName(String clusterName) {
            this.clusterName = Check.given("clusterName", clusterName);
            return this;
        }

        /**
         * Sends each key to the primary of its shard.
         *
         * @param shards true excludes {@code clusterName}; false by default
         * @return this builder
         */
        public Builder shards(boolean shards) {
            this.shards = shards;
            return this;
        }

        /**
         * Sets the user, if the URLs have no user.
         *
         * @param username a user, who needs a password; {@code default} by default
         * @return this builder
         */
        public Builder username(String username) {
            this.username = Check.given("username", username);
            return this;
        }

        /**
         * Sets the password, if the URLs have no password.
         *
         * @param password the password, without percent-encoding
         * @return this builder
         */
        public Builder password(String password) {
            this.password = Check.given("password", password);
            return this;
        }

        /**
         * Pins the deployment id, so that a new process refuses the wrong servers too.
         *
         * @param deployment the 32 lowercase hexadecimal digits that {@code idemctl status} prints
         * @return this builder
         */
        public Builder deployment(String deployment) {
            this.deployment = Check.given("deployment", deployment);
            return this;
        }

        /**
         * Limits the wait for a connection, and for each reply. Class loading and pauses of the JVM do not count.
         *
         * @param timeout 1 ms to 1 day; by default 2.5 s for a cluster or shards, and otherwise 6 s
         * @return this builder
         */
        public Builder timeout(Duration timeout) {
            this.timeout = Check.given("timeout", timeout);
            return this;
        }

        /**
         * Sets the trusted certificates and the client's certificate. The store always verifies the host name.
         *
         * @param ssl options for {@code rediss} URLs; by default, those of the JVM
         * @return this builder
         */
        public Builder ssl(SslOptions ssl) {
            this.ssl = Check.given("ssl", ssl);
            return this;
        }

        /**
         * {@return a new store} It opens no connection.
         *
         * @throws IdemException of the kind {@code INVALID}, which names the wrong option
         */
        public RedisStore build() {
            return new RedisStore(new Settings(this));
        }
    }
}

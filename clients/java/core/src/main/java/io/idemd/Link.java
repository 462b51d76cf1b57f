package io.idemd;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.lettuce.core.RedisCommandExecutionException;
import io.lettuce.core.api.StatefulRedisConnection;
import io.lettuce.core.codec.ByteArrayCodec;
import io.lettuce.core.output.NestedMultiOutput;
import io.lettuce.core.protocol.AsyncCommand;
import io.lettuce.core.protocol.Command;
import io.lettuce.core.protocol.CommandArgs;
import io.lettuce.core.protocol.ProtocolKeyword;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.Consumer;

/** One connection to one node. A link never reconnects, so its check of the deployment id holds for every command. */
final class Link {
    /** After no reply or these replies, the address may lead to another node, or only a new connection can log in. */
    private static final Set<String> RETIRE_AFTER =
            Set.of("", "READONLY", "NOREPLICAS", "LOADING", "CLUSTERDOWN", "MOVED", "NOAUTH");

    /** A relay can forget an idle connection without closing it, for example while this process is frozen. */
    private static final long SILENCE_MAX_MS = 5000;

    // Lettuce has deprecated name(), which every enum has.
    @SuppressWarnings("deprecation")
    enum Verb implements ProtocolKeyword {
        AUTH,
        CLUSTER,
        DEPLOYMENT,
        IDEM,
        IDEMSCAN,
        PING,
        SENTINEL;

        private final byte[] bytes = name().getBytes(UTF_8);

        @Override
        public byte[] getBytes() {
            return bytes;
        }
    }

    /** Lettuce fails a command for an error at any depth. Inside an array, an error is only an element. */
    private static final class Output extends NestedMultiOutput<byte[], byte[]> {
        private boolean isArray;

        Output() {
            super(ByteArrayCodec.INSTANCE);
        }

        @Override
        public void multi(int count) {
            isArray = true;
            super.multi(count);
        }

        @Override
        public void setError(ByteBuffer error) {
            if (isArray) {
                set(error);
            } else {
                super.setError(error);
            }
        }
    }

    final Address address;
    /** Completes after the login and the check of the deployment id. */
    final CompletableFuture<Link> ready = new CompletableFuture<>();

    private final Transport transport;
    private final Settings settings;
    private StatefulRedisConnection<byte[], byte[]> connection;
    private int unanswered;
    private boolean isRetired;
    private long lastReplyMs;
    /** The monotonic clock stops while a machine is suspended, and the wall clock can be set back. */
    private long lastReplyWallMs;

    Link(Transport transport, Settings settings, Address address, Consumer<String> checkDeployment) {
        this.transport = transport;
        this.settings = settings;
        this.address = address;
        var connecting = transport.connect(address);
        Future<?> timer = transport.limit(() -> fail(timeout("connection")));
        ready.whenComplete((link, error) -> timer.cancel(false));
        connecting
                .handleAsync(this::logIn, transport.loop)
                .thenCompose(login -> login)
                .thenCompose(reply -> send(Verb.DEPLOYMENT, List.of()))
                .thenAccept(reply -> checkDeployment.accept(Store.text(reply.get(0))))
                .whenComplete((nothing, error) -> {
                    if (error == null) {
                        ready.complete(this);
                    } else {
                        fail(error);
                    }
                });
    }

    private CompletableFuture<List<Object>> logIn(StatefulRedisConnection<byte[], byte[]> opened, Throwable error) {
        if (error != null) {
            throw describe(error, null);
        }
        connection = opened;
        return settings.login == null ? CompletableFuture.completedFuture(null) : send(Verb.AUTH, settings.login);
    }

    private void fail(Throwable error) {
        retire();
        ready.completeExceptionally(StoreFailure.of(error));
    }

    /** Whether the link is connecting or ready. */
    boolean isAlive() {
        return !isRetired && (connection == null || connection.isOpen());
    }

    /** Whether the link is idle, and has had no reply for so long that it may lead nowhere. */
    boolean isSilent() {
        return unanswered == 0
                && Math.max(Time.nowMs() - lastReplyMs, System.currentTimeMillis() - lastReplyWallMs) > SILENCE_MAX_MS;
    }

    /** Takes no new command, and closes the connection after the last reply or timeout. */
    void retire() {
        isRetired = true;
        if (connection != null && unanswered == 0) {
            connection.closeAsync();
            connection = null;
        }
    }

    CompletableFuture<List<Object>> send(Verb verb, List<byte[]> arguments) {
        if (!isAlive()) {
            return CompletableFuture.failedFuture(StoreFailure.unsent("the connection is closed; node " + address));
        }
        var args = new CommandArgs<>(ByteArrayCodec.INSTANCE);
        arguments.forEach(args::add);
        var command = new AsyncCommand<>(new Command<>(verb, new Output(), args));
        unanswered++;
        try {
            connection.dispatch(command);
        } catch (RuntimeException e) {
            command.completeExceptionally(e);
        }
        Future<?> timer = transport.limit(() -> command.completeExceptionally(timeout("reply")));
        return command.handle((reply, error) -> {
            timer.cancel(false);
            unanswered--;
            lastReplyMs = Time.nowMs();
            lastReplyWallMs = System.currentTimeMillis();
            StoreFailure failure = error == null ? null : describe(error, verb);
            if (isRetired || (failure != null && RETIRE_AFTER.contains(failure.code))) {
                retire();
            }
            if (failure != null) {
                throw failure;
            }
            return reply;
        });
    }

    private StoreFailure timeout(String subject) {
        return StoreFailure.unanswered("no " + subject + " within " + settings.timeoutMs + " ms; node " + address);
    }

    private StoreFailure describe(Throwable error, Verb verb) {
        if (error instanceof StoreFailure failure) {
            return failure;
        }
        if (!(error instanceof RedisCommandExecutionException)) {
            return StoreFailure.unanswered(StoreFailure.of(error).getMessage() + "; node " + address);
        }
        String reply = error.getMessage();
        if (reply.startsWith("ERR unknown command")) {
            // This reply quotes the arguments, which can be a password.
            reply = "ERR unknown command " + verb + "; check that the server is idemd";
        }
        String advice = switch (StoreFailure.refused(reply).code) {
            case "NOPERM" ->
                "; give the user " + (verb == Verb.IDEMSCAN ? "+idemscan" : "+idem")
                        + " and a key pattern that matches the prefix";
            case "NOTLS" -> "; use rediss://";
            case "READONLY" -> settings.hasFailover() ? "" : "; use the primary's address, or set clusterName";
            case "MOVED" -> settings.shards ? "" : "; set shards";
            default -> "";
        };
        return StoreFailure.refused(reply + " (node " + address + ")" + advice);
    }
}

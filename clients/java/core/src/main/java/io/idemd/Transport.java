package io.idemd;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.lettuce.core.ClientOptions;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisURI;
import io.lettuce.core.SocketOptions;
import io.lettuce.core.SslOptions;
import io.lettuce.core.TimeoutOptions;
import io.lettuce.core.api.StatefulRedisConnection;
import io.lettuce.core.codec.ByteArrayCodec;
import io.lettuce.core.metrics.CommandLatencyRecorder;
import io.lettuce.core.protocol.ProtocolVersion;
import io.lettuce.core.resource.ClientResources;
import io.lettuce.core.resource.DefaultEventLoopGroupProvider;
import io.lettuce.core.resource.NettyCustomizer;
import io.lettuce.core.resource.Transports;
import io.netty.bootstrap.Bootstrap;
import io.netty.channel.ChannelOption;
import io.netty.channel.EventLoop;
import io.netty.channel.EventLoopGroup;
import io.netty.util.HashedWheelTimer;
import io.netty.util.concurrent.DefaultThreadFactory;
import io.netty.util.concurrent.GlobalEventExecutor;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;

/** A Lettuce client that never resends, and its only event loop. The router and its links run on that loop. */
final class Transport {
    private static final int TICKS_PER_TIMEOUT = 25;

    final EventLoop loop;

    private final Settings settings;
    private final Threads threads = new Threads(new DefaultThreadFactory("idemd-io", true));
    private final DefaultEventLoopGroupProvider loops = new DefaultEventLoopGroupProvider(1, name -> threads);
    private final HashedWheelTimer timer = new HashedWheelTimer(threads, 1, SECONDS);
    private final ClientResources resources;
    private final RedisClient client;
    /** Lettuce's own limits count class loading, so they only clean up after {@link #limit}. */
    private final Duration cleanUpAfter;

    Transport(Settings settings) {
        this.settings = settings;
        cleanUpAfter = Duration.ofMillis(settings.timeoutMs).plusSeconds(60);
        EventLoopGroup group = loops.allocate(Transports.eventLoopGroupClass());
        loop = group.next();
        NettyCustomizer resetOnClose = new NettyCustomizer() {
            @Override
            public void afterBootstrapInitialized(Bootstrap bootstrap) {
                // Otherwise the kernel could deliver a BEGIN long after its timeout and its last ABORT.
                bootstrap.option(ChannelOption.SO_LINGER, 0);
            }
        };
        resources = ClientResources.builder()
                .eventLoopGroupProvider(loops)
                .eventExecutorGroup(group)
                .timer(timer)
                .commandLatencyRecorder(CommandLatencyRecorder.disabled())
                .nettyCustomizer(resetOnClose)
                .build();
        client = RedisClient.create(resources);
        client.setOptions(ClientOptions.builder()
                // Lettuce resends unanswered commands after it reconnects.
                .autoReconnect(false)
                .protocolVersion(ProtocolVersion.RESP2)
                .pingBeforeActivateConnection(false)
                .timeoutOptions(TimeoutOptions.create())
                .socketOptions(SocketOptions.builder()
                        .connectTimeout(cleanUpAfter)
                        .keepAlive(true)
                        .build())
                .sslOptions(settings.ssl == null ? SslOptions.create() : settings.ssl)
                .build());
    }

    CompletableFuture<StatefulRedisConnection<byte[], byte[]>> connect(Address address) {
        try {
            RedisURI uri = RedisURI.Builder.redis(address.host(), address.port())
                    .withSsl(settings.usesTls)
                    .withVerifyPeer(true)
                    .withTimeout(cleanUpAfter)
                    .build();
            // Lettuce then omits CLIENT SETINFO, which would precede the login.
            uri.setLibraryName("");
            uri.setLibraryVersion("");
            return client.connectAsync(ByteArrayCodec.INSTANCE, uri).toCompletableFuture();
        } catch (RuntimeException e) {
            return CompletableFuture.failedFuture(e);
        }
    }

    /**
     * Runs the action after the timeout, unless the returned timer is cancelled. The timer counts ticks of the loop.
     * Class loading or a pause of the JVM blocks the loop, and thus costs only one tick.
     */
    Future<?> limit(Runnable onTimeout) {
        long tickNanos = MILLISECONDS.toNanos(settings.timeoutMs) / TICKS_PER_TIMEOUT;
        AtomicInteger ticks = new AtomicInteger();
        Runnable tick = () -> {
            if (ticks.incrementAndGet() == TICKS_PER_TIMEOUT) {
                onTimeout.run();
            }
        };
        return loop.scheduleWithFixedDelay(tick, tickNanos, tickNanos, NANOSECONDS);
    }

    void close() {
        Time.await(client.shutdownAsync(0, 2, SECONDS), 10_000);
        resources.shutdown(0, 2, SECONDS);
        loops.shutdown(0, 2, SECONDS);
        timer.stop();
        threads.join();
        try {
            // Netty reports the end of a loop on a global thread, which ends after an idle second.
            GlobalEventExecutor.INSTANCE.awaitInactivity(2, SECONDS);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }
}

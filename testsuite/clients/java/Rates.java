import static io.lettuce.core.codec.StringCodec.UTF8;

import io.idemd.*;
import io.lettuce.core.RedisClient;
import io.lettuce.core.output.*;
import io.lettuce.core.protocol.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;
import java.util.stream.Stream;

/** The load of the benchmark's part `libraries`. testsuite/bench/src/libraries.rs describes the input and the output. */
public class Rates {
    public static void main(String[] args) throws InterruptedException {
        String url = "redis://" + System.getenv("IDEMD_NODES"), fingerprint = "f".repeat(64), value = "r".repeat(256);
        var store = RedisStore.builder().urls(url).timeout(Duration.ofMinutes(1)).build();
        var once = IdemExecutor.builder(store, "payments:").build();
        Consumer<String> library = key -> once.run(Call.of(key, Codec.utf8()).fingerprint(fingerprint), () -> value);

        var lettuce = RedisClient.create(url).connect().sync();
        byte[] name = "IDEM".getBytes();
        ProtocolKeyword idem = () -> name;
        Consumer<String> manual = id -> {
            String key = "payments:" + id, owner = UUID.randomUUID().toString();
            var begin = new CommandArgs<>(UTF8).addKey(key).add("BEGIN").add(fingerprint).add(owner);
            lettuce.dispatch(idem, new ArrayOutput<>(UTF8), begin.add(86_400_000).add("HOLD").add(60_000));
            var complete = new CommandArgs<>(UTF8).addKey(key).add("COMPLETE").add(fingerprint).add(owner);
            lettuce.dispatch(idem, new IntegerOutput<>(UTF8), complete.addValue(value));
        };

        for (var input = new Scanner(System.in); input.hasNext(); ) {
            Consumer<String> way = input.next().equals("library") ? library : manual;
            long callers = input.nextLong(), end = System.nanoTime() + input.nextLong() * 1_000_000;
            var count = new AtomicLong();
            Runnable caller = () -> {
                do way.accept(Long.toString(count.incrementAndGet()));
                while (System.nanoTime() < end);
            };
            var threads = Stream.generate(() -> new Thread(caller)).limit(callers).toList();
            threads.forEach(Thread::start);
            for (Thread thread : threads) thread.join();
            System.out.println(count);
        }
    }
}

import io.idemd.AbandonedAttempt;
import io.idemd.IdemExecutor;
import io.idemd.Resolution;
import io.idemd.Store;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import java.util.function.Consumer;

/** Surrounds the two workers of the core library's README with providers and a queue. The build extracts those classes. */
class First {
    static final String EXAMPLE = System.getenv("EXAMPLE");
    static final long TIME_DIVISOR = Long.parseLong(System.getenv("TIME_DIVISOR"));

    public static void main(String[] arguments) throws IOException {
        Consumer<String[]> handler = handler();
        System.out.println("ready");
        new BufferedReader(new InputStreamReader(System.in))
                .lines()
                .forEach(line -> new Thread(() -> handler.accept(line.split(" "))).start());
    }

    /** A delivery has no creation time, so each one counts as a new job. */
    private static Consumer<String[]> handler() {
        if (EXAMPLE.equals("payment")) {
            var worker = new Worker(new Bank(), new Queue());
            return words -> worker.handle(new Order(words[0], words[1], Long.parseLong(words[2]), Instant.now()));
        }
        var worker = new SmsWorker(new Provider(), new Queue());
        return words -> worker.handle(new Sms(words[0], words[1], words[2], Instant.now()));
    }

    static IdemExecutor.Builder builder(Store store, String prefix) {
        var builder = IdemExecutor.builder(store, prefix);
        return TIME_DIVISOR == 1 ? builder : builder.hold(Duration.ofMillis(60_000 / TIME_DIVISOR));
    }

    static Resolution<String> resolve(SmsWorker worker, AbandonedAttempt abandoned, Sms sms) throws IOException {
        return switch (EXAMPLE) {
            case "search" -> worker.search(abandoned, sms);
            case "lose" -> worker.lose(abandoned, sms);
            case "repeat" -> worker.repeat(abandoned, sms);
            default -> throw new IllegalArgumentException("EXAMPLE names no resolver");
        };
    }
}

interface Job {
    String id();
}

record Order(String id, String cardToken, long cents, Instant createdAt) implements Job {}

record Sms(String id, String to, String text, Instant createdAt) implements Job {}

class CardDeclinedException extends Exception {}

class RateLimitedException extends IOException {}

class Queue {
    void ack(Job job, String receipt) {
        System.out.println("ack " + job.id() + " " + receipt);
    }

    void deadLetter(Job job, Exception reason) {
        System.out.println("dead-letter " + job.id());
    }

    void postpone(Job job) {
        System.out.println("retry " + job.id());
    }

    void retryLater(Job job, Exception reason) {
        System.out.println("retry " + job.id());
    }
}

class Bank {
    private final Client client = new Client();

    String charge(String card, long cents, String reference, Duration timeout)
            throws CardDeclinedException, IOException {
        var response = client.post("/charges?reference=" + reference + "&card=" + card + "&cents=" + cents, card, timeout);
        return switch (response.statusCode()) {
            case 201 -> response.body();
            case 402 -> throw new CardDeclinedException();
            default -> throw new IOException("The bank responded with " + response.statusCode());
        };
    }

    Optional<String> findCharge(String reference) throws IOException {
        return client.find("/charges?reference=" + reference);
    }
}

class Provider {
    private final Client client = new Client();

    String send(String to, String text, Duration timeout) throws IOException {
        var response = client.post("/messages?to=" + to + "&text=" + text, to, timeout);
        return switch (response.statusCode()) {
            case 201 -> response.body();
            case 429 -> throw new RateLimitedException();
            default -> throw new IOException("The provider responded with " + response.statusCode());
        };
    }

    Optional<String> find(String to, String text, Instant since) throws IOException {
        return client.find("/messages?to=" + to + "&text=" + text + "&since_ms=" + since.toEpochMilli());
    }
}

class Client {
    /** Unlike HttpURLConnection, this client never repeats a POST. */
    private final HttpClient http =
            HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    /** The target is the card or the recipient, which selects the timeout. */
    HttpResponse<String> post(String path, String target, Duration timeout) throws IOException {
        var request = request(path).POST(HttpRequest.BodyPublishers.noBody());
        return send(switch (target) {
            case "slow" -> request;
            case "late" -> request.timeout(timeout.dividedBy(First.TIME_DIVISOR));
            default -> request.timeout(timeout);
        });
    }

    Optional<String> find(String path) throws IOException {
        var response = send(request(path));
        return switch (response.statusCode()) {
            case 200 -> Optional.of(response.body());
            case 404 -> Optional.empty();
            default -> throw new IOException("The search responded with " + response.statusCode());
        };
    }

    private static HttpRequest.Builder request(String path) {
        return HttpRequest.newBuilder(URI.create(System.getenv("PROVIDER_URL") + path));
    }

    private HttpResponse<String> send(HttpRequest.Builder request) throws IOException {
        try {
            return http.send(request.build(), HttpResponse.BodyHandlers.ofString());
        } catch (InterruptedException e) {
            throw new IOException(e);
        }
    }
}

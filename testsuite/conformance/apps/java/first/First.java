import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.Optional;

/** Surrounds the Worker of the core library's README with a bank and a queue. The build extracts that class. */
class First {
    public static void main(String[] arguments) throws IOException {
        var worker = new Worker(new Bank(), new Queue());
        System.out.println("ready");
        new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> {
            String[] words = line.split(" ");
            var order = new Order(words[0], words[1], Long.parseLong(words[2]));
            new Thread(() -> worker.handle(order)).start();
        });
    }
}

record Order(String id, String card, long cents) {}

class CardDeclinedException extends Exception {}

class Queue {
    void ack(Order order, String receipt) {
        System.out.println("ack " + order.id() + " " + receipt);
    }

    void reject(Order order) {
        System.out.println("reject " + order.id());
    }

    void retryLater(Order order, Exception reason) {
        System.out.println("retry " + order.id());
    }
}

class Bank {
    /** Unlike HttpURLConnection, this client never repeats a POST. */
    private final HttpClient client =
            HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    String charge(String card, long cents, String reference, Duration timeout)
            throws CardDeclinedException, IOException {
        long divisor = card.startsWith("slow") ? Long.parseLong(System.getenv("TIMEOUT_DIVISOR")) : 1;
        var response = send(request("reference=" + reference + "&card=" + card + "&cents=" + cents)
                .timeout(timeout.dividedBy(divisor))
                .POST(HttpRequest.BodyPublishers.noBody()));
        return switch (response.statusCode()) {
            case 201 -> response.body();
            case 402 -> throw new CardDeclinedException();
            default -> throw new IOException("The bank responded with " + response.statusCode());
        };
    }

    Optional<String> findCharge(String reference) throws IOException {
        var response = send(request("reference=" + reference));
        return switch (response.statusCode()) {
            case 200 -> Optional.of(response.body());
            case 404 -> Optional.empty();
            default -> throw new IOException("The bank responded with " + response.statusCode());
        };
    }

    private static HttpRequest.Builder request(String query) {
        return HttpRequest.newBuilder(URI.create(System.getenv("BANK_URL") + "/charges?" + query));
    }

    private HttpResponse<String> send(HttpRequest.Builder request) throws IOException {
        try {
            return client.send(request.build(), HttpResponse.BodyHandlers.ofString());
        } catch (InterruptedException e) {
            throw new IOException(e);
        }
    }
}

package orders;

import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.http.HttpStatus;
import org.springframework.http.MediaType;
import org.springframework.http.client.JdkClientHttpRequestFactory;
import org.springframework.stereotype.Service;
import org.springframework.web.client.HttpClientErrorException;
import org.springframework.web.client.RestClient;
import org.springframework.web.server.ResponseStatusException;

@Service
class Bank {
    record Charge(String id) {}

    private final RestClient client;

    Bank(@Value("${PROVIDER_URL}") String url, @Value("${HOLD_MS}") long holdMs) {
        var requests = new JdkClientHttpRequestFactory();
        requests.setReadTimeout(Duration.ofMillis(holdMs / 3));
        client = RestClient.builder()
                .baseUrl(url)
                .requestFactory(requests)
                .bufferContent((uri, method) -> true)
                .build();
    }

    /** The legacy bank takes no key, so an earlier attempt's charge must be found by its reference. */
    Charge charge(String id, Checkout.Order order) {
        try {
            return order.bank().equals("legacy")
                    ? find(id).orElseGet(() -> post(client.post().uri("/charges"), id, order))
                    : post(client.post().uri("/charges").header("Idempotency-Key", id), id, order);
        } catch (HttpClientErrorException e) {
            if (e.getStatusCode() == HttpStatus.PAYMENT_REQUIRED) {
                throw new ResponseStatusException(HttpStatus.PAYMENT_REQUIRED);
            }
            throw e;
        }
    }

    private Optional<Charge> find(String id) {
        try {
            return Optional.of(
                    client.get().uri("/charges?reference={id}", id).retrieve().body(Charge.class));
        } catch (HttpClientErrorException.NotFound e) {
            return Optional.empty();
        }
    }

    private static Charge post(RestClient.RequestBodySpec request, String id, Checkout.Order order) {
        return request.contentType(MediaType.APPLICATION_JSON)
                .body(Map.of("reference", id, "card", order.card(), "cents", order.cents()))
                .retrieve()
                .body(Charge.class);
    }
}

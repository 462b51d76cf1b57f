package io.idemd.example;

import java.time.Instant;
import java.util.Map;
import java.util.Objects;
import org.springframework.boot.json.JsonParser;
import org.springframework.boot.json.JsonParserFactory;

/** A message. The card is the provider's token, never a card number. The producer sets the time only once. */
public record Order(String id, String card, int cents, Instant createdAt) {
    private static final JsonParser JSON = JsonParserFactory.getJsonParser();

    /** Spring converts a message with this method. Its own JSON converters differ between Boot 3.5 and 4. */
    public static Order valueOf(String json) {
        Map<String, Object> fields = JSON.parseMap(json);
        String card = (String) Objects.requireNonNull(fields.get("card"), "card");
        Instant createdAt = Instant.parse((String) fields.get("createdAt"));
        return new Order((String) fields.get("id"), card, (Integer) fields.get("cents"), createdAt);
    }
}

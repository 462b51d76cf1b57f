package io.idemd;

import com.fasterxml.jackson.core.JsonFactory;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.Map;

/** The ring of a key file. No error quotes the file, because any part of it can be a secret. */
final class KeyFile implements KeyRing {
    private final Path file;
    /** A destroyed key has the value null. */
    private final Map<String, byte[]> secrets = new HashMap<>();

    private byte[] fingerprintSecret;
    private String current;

    KeyFile(Path file) {
        this.file = file;
        try (JsonParser json = new JsonFactory().createParser(Files.readAllBytes(file))) {
            json.enable(JsonParser.Feature.STRICT_DUPLICATE_DETECTION);
            require(json.nextToken() == JsonToken.START_OBJECT, "the file must contain a JSON object");
            for (String name; (name = json.nextFieldName()) != null; json.skipChildren()) {
                json.nextToken();
                switch (name) {
                    case "fingerprint_secret" -> fingerprintSecret = readSecret(json, name);
                    case "current" -> current = json.getValueAsString();
                    case "keys" -> readKeys(json);
                    default -> {}
                }
            }
            require(json.nextToken() == null, "the file must end after its JSON object");
        } catch (IOException e) {
            require(
                    false,
                    "the file is unreadable or is not JSON in UTF-8 ("
                            + e.getClass().getSimpleName() + ")");
        }
        require(fingerprintSecret != null, "fingerprint_secret is missing");
        require(secrets.get(current) != null, "current must name a key with a secret");
    }

    private void readKeys(JsonParser json) throws IOException {
        require(json.isExpectedStartObjectToken(), "keys must be an object");
        for (String id; (id = json.nextFieldName()) != null; ) {
            require(Encryption.isKeyId(id), Encryption.KEY_ID_RULE);
            secrets.put(id, json.nextToken() == JsonToken.VALUE_NULL ? null : readSecret(json, "each of keys"));
        }
    }

    private byte[] readSecret(JsonParser json, String name) throws IOException {
        require(
                json.hasToken(JsonToken.VALUE_STRING) && json.getText().matches("\\p{XDigit}{64}"),
                name + " must be 64 hexadecimal digits");
        return HexFormat.of().parseHex(json.getText());
    }

    private void require(boolean condition, String message) {
        Check.that(condition, "key file " + file + ": " + message);
    }

    @Override
    public byte[] fingerprintSecret() {
        return fingerprintSecret.clone();
    }

    @Override
    public String currentKeyId(String fullKey) {
        return current;
    }

    @Override
    public byte[] secret(String keyId) throws DestroyedException {
        byte[] secret = secrets.get(keyId);
        if (secret == null && secrets.containsKey(keyId)) {
            throw new DestroyedException();
        }
        return secret == null ? null : secret.clone();
    }
}

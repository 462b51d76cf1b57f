package io.idemd.spring;

import io.idemd.Codec;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.util.List;
import java.util.Locale;
import org.springframework.http.ResponseEntity;
import org.springframework.util.Assert;
import org.springframework.util.LinkedCaseInsensitiveMap;

/** Stores the status, the replayable headers and the body of a ResponseEntity. */
record ResponseCodec(Codec<Object> body) implements Codec<Object> {
    private static final int VERSION = 1;

    /** Other headers, such as cookies, belong to one exchange. */
    private static final List<String> HEADERS =
            List.of("Content-Type", "Content-Language", "ETag", "Last-Modified", "Location");

    @Override
    public byte[] encode(Object value) throws Exception {
        var bytes = new ByteArrayOutputStream();
        if (value instanceof ResponseEntity<?> response) {
            var out = new DataOutputStream(bytes);
            out.writeByte(VERSION);
            out.writeShort(response.getStatusCode().value());
            // Spring 6 and 7 have different signatures for HttpHeaders.get.
            var headers = new LinkedCaseInsensitiveMap<List<String>>(Locale.ROOT);
            response.getHeaders().forEach(headers::put);
            for (String name : HEADERS) {
                out.writeUTF(String.join(", ", headers.getOrDefault(name, List.of())));
            }
            out.write(response.hasBody() ? body.encode(response.getBody()) : new byte[0]);
        }
        return bytes.toByteArray();
    }

    @Override
    public Object decode(byte[] bytes) throws Exception {
        if (bytes.length == 0) {
            return null;
        }
        var in = new DataInputStream(new ByteArrayInputStream(bytes));
        Assert.state(in.readByte() == VERSION, "The stored response was written by another version.");
        var response = ResponseEntity.status(in.readShort());
        for (String name : HEADERS) {
            String value = in.readUTF();
            if (!value.isEmpty()) {
                response.header(name, value);
            }
        }
        return response.body(in.available() == 0 ? null : body.decode(in.readAllBytes()));
    }
}

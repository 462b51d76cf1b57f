package shop;

import java.util.Map;
import org.springframework.http.MediaType;
import org.springframework.http.client.SimpleClientHttpRequestFactory;
import org.springframework.stereotype.Service;
import org.springframework.web.client.RestClient;

@Service
class Provider {
    record Reply(String answer, String charge, Integer status) {}

    private final RestClient client = RestClient.builder()
            .requestFactory(new SimpleClientHttpRequestFactory())
            .bufferContent((uri, method) -> true)
            .build();

    Reply post(String url, Map<String, Object> body) {
        return client.post()
                .uri(url)
                .contentType(MediaType.APPLICATION_JSON)
                .body(body)
                .retrieve()
                .body(Reply.class);
    }
}

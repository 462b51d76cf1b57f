package io.idemd;

import static org.assertj.core.api.Assertions.assertThat;

import io.idemd.IdemException.Kind;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class HttpAttemptTest extends Fixture {
    private static final Codec<Object> EMPTY = new Codec<>() {
        @Override
        public byte[] encode(Object value) {
            return new byte[0];
        }

        @Override
        public Object decode(byte[] bytes) {
            return "";
        }
    };

    private static HttpAttempt attempt(IdemExecutor executor, Call<Object> call) {
        return new HttpAttempt(executor, call, () -> {});
    }

    /** Leaves the request pending, and returns whether its handler ran. */
    private static boolean runs(IdemExecutor executor, Call<Object> call) throws Throwable {
        try (var attempt = attempt(executor, call)) {
            return attempt.begin(() -> "") instanceof Outcome.Executed;
        }
    }

    @Test
    void aFailedRequestStaysUntilItsRetriesHaveEndedForAWeek() throws Throwable {
        assertThat(runs(once, Call.of("k", EMPTY))).isTrue();
        for (int retries = 0; retries < 3; retries++) {
            memory.advance(Duration.ofDays(7));
            assertThat(runs(once, Call.of("k", EMPTY))).isFalse();
        }
        memory.advance(Duration.ofDays(7));
        assertThat(runs(once, Call.of("k", EMPTY).fingerprint("other"))).isFalse();
        memory.advance(Duration.ofHours(1));
        assertThat(state("k")).isEqualTo("missing");
    }

    @Test
    void aWorkersRecordAndAnExplicitlyKeptRequestNeverExpire() throws Throwable {
        runs(once, Call.of("route", EMPTY).keepUnresolved(true));
        runs(open(options().keepUnresolved(true)), Call.of("service", EMPTY));
        fails(Kind.UNSTORABLE, () -> once.run(call("worker"), () -> null));
        memory.advance(Duration.ofDays(1000));
        assertThat(List.of("route", "service", "worker")).map(this::state).containsOnly("pending");
    }

    @Test
    void deriveFollowsTheVectors() throws IOException {
        for (Map<String, String> vector : Vectors.list("/http_derived")) {
            assertThat(DerivedIds.ofRequest(vector.get("name"), vector.get("key"), vector.get("fingerprint")))
                    .isEqualTo(vector.get("derived"));
        }
    }

    /** idemctl has only the record. */
    @Test
    void anEncryptedRecordHasBothMarksAndDeterminesTheDerivedId(@TempDir Path directory) throws Throwable {
        String keys = "{'fingerprint_secret': '%s', 'current': 'a', 'keys': {'a': '%<s'}}".formatted("ab".repeat(32));
        Path file = Files.writeString(directory.resolve("keys"), keys.replace('\'', '"'));
        var executor = open(options().keyRing(KeyRing.fromFile(file)));
        try (var attempt = attempt(executor, Call.of("k", EMPTY).fingerprint("plain"))) {
            Object derived = attempt.begin(() -> attempt.derive("bank")).orElseThrow();
            List<Object> record = memory.send(Store.words("payments:k", "INSPECT"), () -> true)
                    .join();
            assertThat(Store.text(record.get(5))).matches("idemd1:enc-[0-9a-f]{8}-http-[0-9a-f]{32}@.+");
            assertThat(derived).isEqualTo(DerivedIds.ofRequest("bank", "payments:k", Store.text(record.get(3))));
        }
    }

    @Test
    void anErrorOfARequestHasNoKey() {
        faults.put("BEGIN", DOWN);
        IdemException error =
                fails(Kind.STORE, () -> attempt(once, Call.of("secret", EMPTY)).begin(() -> ""));
        assertThat(trace(error)).doesNotContain("secret");
        assertThat(error.key()).isEmpty();
    }

    @Test
    void aShutdownWaitsForAnOpenAttempt() throws Throwable {
        var attempt = attempt(once, Call.of("k", EMPTY));
        attempt.begin(() -> "value");
        assertThat(state("k")).isEqualTo("pending");
        assertThat(once.awaitIdle(Duration.ZERO)).isFalse();
        assertThat(attempt.complete("response")).isTrue();
        assertThat(once.awaitIdle(LONG)).isTrue();
    }
}

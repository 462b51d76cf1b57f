package io.idemd.spring;

import static org.assertj.core.api.Assertions.assertThat;

import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class FateTest {
    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
            # statuses          | thrown | released | ordinary | repeatable | late     | takeover
            200 423 503         | false  | true     | ABORT    | ABORT      | PENDING  | PENDING
            423 503             | true   | true     | ABORT    | ABORT      | PENDING  | PENDING
            200 303 408 429 500 | true   | false    | PENDING  | PENDING    | PENDING  | PENDING
            408 429 500 599     | false  | false    | COMPLETE | PENDING    | PENDING  | PENDING
            400 401 403 409 499 | false  | false    | COMPLETE | COMPLETE   | COMPLETE | PENDING
            400 401 403 409 499 | true   | false    | COMPLETE | COMPLETE   | PENDING  | PENDING
            302 303             | false  | false    | COMPLETE | COMPLETE   | COMPLETE | PENDING
            200 402             | false  | false    | COMPLETE | COMPLETE   | COMPLETE | COMPLETE
            402                 | true   | false    | COMPLETE | COMPLETE   | COMPLETE | COMPLETE
            """)
    void eachResponseHasItsFate(
            String statuses,
            boolean isThrown,
            boolean isReleased,
            Fate ordinary,
            Fate repeatable,
            Fate late,
            Fate takeover) {
        for (String status : statuses.split(" ")) {
            assertThat(Fate.Run.values())
                    .as(status)
                    .extracting(run -> Fate.of(Integer.parseInt(status), isThrown, isReleased, run))
                    .containsExactly(ordinary, repeatable, late, takeover);
        }
    }
}

package io.idemd;

import static org.assertj.core.api.Assertions.assertThat;

import io.idemd.IdemException.Kind;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

class LabelTest extends Fixture {
    private static final String TRACE_ID = "4bf92f3577b34da6a3ce929d0e0e4736";

    @Test
    void notesFollowTheVectors() throws IOException {
        for (Map<String, String> vector : Vectors.list("/labels/notes")) {
            Label label = Label.of("n", vector.get("note"), vector.get("trace_id"));
            assertThat(label.note()).isEqualTo(vector.get("stored"));
            assertThat(Label.parse("n", vector.get("stored"))).isEqualTo(label);
        }
    }

    @Test
    void derivedNamesFollowTheVectors() throws IOException {
        for (Map<String, String> vector : Vectors.list("/labels/derived_names")) {
            assertThat(HttpAttempt.nameOf(vector.get("full"))).isEqualTo(vector.get("stored"));
        }
    }

    @Test
    void aTraceIdIsLeftOutIfItIsInvalidOrDoesNotFit() {
        assertThat(Label.of("é", "t".repeat(215), TRACE_ID).traceId()).isEqualTo(TRACE_ID);
        assertThat(Label.of("é", "t".repeat(216), TRACE_ID).note()).isEqualTo("t".repeat(216));
        for (String invalid : List.of("0".repeat(32), TRACE_ID.substring(16), TRACE_ID + " x")) {
            assertThat(Label.of("n", "text", invalid).note()).isEqualTo("text");
        }
    }

    @Test
    void aLongOrMalformedLabelFailsBeforeAnyCommand() {
        Call<String> tooLong = call("k").name("n").note("é".repeat(128));
        assertThat(fails(Kind.INVALID, () -> once.run(tooLong, Fixture::mustNotRun)))
                .hasMessageContaining("256");
        fails(Kind.INVALID, () -> call("k").note("\ud800"));
        fails(Kind.INVALID, () -> call("k").name(null));
        assertThat(sent).isEmpty();
    }
}

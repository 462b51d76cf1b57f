package io.idemd;

import static org.assertj.core.api.Assertions.assertThat;

import io.idemd.IdemException.Kind;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

class RetriesTest extends Fixture {
    private void failTwice(String action) {
        var tries = new AtomicInteger();
        faults.put(action, original -> tries.incrementAndGet() <= 2 ? DOWN.send(original) : original.get());
    }

    @Test
    void callsAndSweepsOutlastAnOutageByDefault() {
        IdemExecutor usual = open(IdemExecutor.builder(store, "payments:"));
        abandon(once, call("called"));
        List.of("BEGIN", "INSPECT").forEach(this::failTwice);
        assertThat(usual.run(call("called").resolver(old -> Resolution.runAgain()), () -> "ran"))
                .isEqualTo("ran");

        abandon(once, call("swept"));
        List.of("IDEMSCAN", "INSPECT").forEach(this::failTwice);
        assertThat(usual.sweep("", TEXT, old -> Resolution.unknown()))
                .containsExactly(new SweepReport.Unknown<>("swept", ""));
    }

    @Test
    void eachOutageIsLoggedOnce() {
        for (String key : List.of("first", "second")) {
            faults.put("BEGIN", DOWN);
            List<String> lines = logged(() -> {
                fails(Kind.STORE, () -> once.run(call(key), Fixture::mustNotRun));
                fails(Kind.STORE, () -> once.run(call("other"), Fixture::mustNotRun));
            });
            assertThat(lines).singleElement().asString().contains("the test's outage");
            faults.clear();
            once.run(call(key), () -> "");
        }
    }
}

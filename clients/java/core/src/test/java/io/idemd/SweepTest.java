package io.idemd;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import io.idemd.IdemException.Kind;
import java.io.IOException;
import java.time.Duration;
import java.util.Iterator;
import java.util.List;
import org.junit.jupiter.api.Test;

/** Sweeps on a MemoryStore. The conformance suite has the cases with servers. */
class SweepTest extends Fixture {
    private static final Resolver<String> FOUND = old -> Resolution.completed("found " + old.key());

    private static Call<String> mail(String key) {
        return call(key).name("mail");
    }

    @Test
    void aSweepSelectsTheAbandonedOperationsOfItsNameAndPrefix() {
        abandon(once, mail("é").note("order 17").fingerprint("request"));
        abandon(once, call("other").name("mails"));
        abandon(open(IdemExecutor.builder(store, "foreign:")), mail("foreign"));
        once.run(mail("done"), () -> "sent");
        once.run(mail("running"), () -> {
            assertThat(once.sweep("mail", TEXT, FOUND))
                    .containsExactly(new SweepReport.Completed<>("é", "order 17", "found é"));
            return "sent";
        });
        assertThat(once.run(mail("é").fingerprint("request"), Fixture::mustNotRun))
                .isEqualTo("found é");
    }

    @Test
    void aSweepWorksOnlyOnDemandAndDelaysNoShutdown() {
        List.of("a", "b").forEach(key -> abandon(once, mail(key)));
        sent.clear();
        Iterator<SweepReport<String>> reports = once.sweep("mail", TEXT, FOUND).iterator();
        assertThat(sent).isEmpty();
        reports.next();
        assertThat(sent).containsExactly("IDEMSCAN", "INSPECT", "COMPLETE");
        assertThat(once.awaitIdle(LONG)).isTrue();
        once.close();
        fails(Kind.STORE, reports::next);
    }

    @Test
    void aProblemOfOneOperationIsReportedAndLogged() {
        List.of("thrown", "undecided", "unstorable").forEach(key -> abandon(once, mail(key)));
        byte[] binary = "payments:?".getBytes(UTF_8);
        binary[binary.length - 1] = (byte) 0xff;
        memory.send(Store.words(binary, "BEGIN", "-", "other", 86_400_000, "HOLD", 1, "NAME", "mail"), () -> true);
        memory.advance(LONG);
        Resolver<String> resolver = old -> switch (old.key()) {
            case "thrown" -> throw new IOException();
            case "undecided" -> null;
            default -> Resolution.completed(null);
        };
        List<String> lines = logged(() -> assertThat(once.sweep("mail", TEXT, resolver))
                .map(report -> report.key() + " "
                        + ((SweepReport.Failed<String>) report).error().kind())
                .containsExactlyInAnyOrder(
                        "thrown ABANDONED", "undecided INVALID", "unstorable UNSTORABLE", "\ufffd INVALID"));
        assertThat(lines).hasSize(4);
        assertThat(sent).doesNotContain("COMPLETE", "ABORT");
    }

    @Test
    void aFailureOfTheServerEndsTheSweep() {
        abandon(once, mail("k"));
        IdemExecutor hasty = open(options().confirmFor(Duration.ofMillis(1)));
        for (String action : List.of("IDEMSCAN", "INSPECT", "COMPLETE")) {
            faults.clear();
            faults.put(action, DOWN);
            Kind expected = action.equals("COMPLETE") ? Kind.UNCONFIRMED : Kind.STORE;
            fails(expected, () -> hasty.sweep("mail", TEXT, FOUND).toList());
        }
    }

    @Test
    void aSweepCanHaveTheLimitOfRepeatsOfItsCalls() {
        abandon(once, mail("k").repeatable());
        assertThat(once.sweep("mail", TEXT, FOUND)).containsExactly(new SweepReport.RunAgain<>("k", ""));
        assertThat(once.sweep("mail", TEXT, LONG, FOUND))
                .containsExactly(new SweepReport.Completed<>("k", "", "found k"));
    }

    @Test
    void aWrongArgumentFailsAtOnce() {
        fails(Kind.INVALID, () -> once.sweep(null, TEXT, FOUND));
        fails(Kind.INVALID, () -> once.sweep("n".repeat(257), TEXT, FOUND));
        fails(Kind.INVALID, () -> once.sweep("mail", TEXT, null));
        fails(Kind.INVALID, () -> once.sweep("mail", TEXT, Duration.ZERO, FOUND));
    }
}

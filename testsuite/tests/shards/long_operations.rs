//! Holds, deadlines and fencing tokens while their slot moves.

use std::time::Instant;

use idem_protocol::shard::ShardMessage;
use idem_testsuite::nodes::{options, with_shifted_clock};
use idem_testsuite::shards::{Shard, Shards, key_in};
use idem_testsuite::wait::wait_until;

use super::{gated, move_until_held};

#[test]
#[ignore = "needs faketime"]
fn tokens_rise_and_times_never_shrink_between_clocks_that_differ_by_an_hour() {
    let ahead = with_shifted_clock(options(), "+1h");
    let shards = Shards::of([&options(), &ahead].map(|options| Shard::new(1, options, None)));
    shards.create(&[0]);
    shards.add(1);
    let (job, turns, router) = (key_in("job", "0"), key_in("turns", "0"), &mut shards.router());
    router.ask(&format!("IDEM {job} BEGIN f worker 600000 HOLD 100000"));
    let mut highest = 0;
    for (version, source, target) in [(1, 0, 1), (2, 1, 0), (3, 0, 1)] {
        let reply = router.ask(&format!("IDEM {turns} BEGIN f o{version} 600000 HOLD 1 FENCE"));
        let token: u64 = reply
            .trim_matches(|c: char| !c.is_ascii_digit())
            .parse()
            .expect(&reply);
        assert!(
            token > highest && token >> 42 == version,
            "{token} after {highest}"
        );
        highest = token;
        let renew_turn = format!("IDEM {turns} EXTEND f o{version} HOLD 1");
        wait_until("the hold has ended", || {
            router
                .ask(&format!("IDEM {turns} BEGIN f x 1 HOLD 1"))
                .starts_with("[abandoned")
        });
        let (hold_ms, ttl_ms, sent) = (version * 200_000, version * 700_000, Instant::now());
        assert_eq!(
            router.ask(&format!("IDEM {job} EXTEND f worker TTL {ttl_ms}")),
            ":1"
        );
        assert_eq!(
            router.ask(&format!("IDEM {job} EXTEND f worker HOLD {hold_ms}")),
            ":1"
        );

        shards.move_slots(source, target, "0");
        let record = router.call(&[b"IDEM", job.as_bytes(), b"INSPECT"]);
        let field = |name: &str| {
            record
                .entry(name.as_bytes())
                .unwrap()
                .as_int()
                .unwrap()
                .unsigned_abs()
        };
        let now_ms = field("deadline_ms") - field("ttl_ms");
        let passed_ms = u64::try_from(sent.elapsed().as_millis()).unwrap() + 2;
        for (name, asked_ms) in [("hold_until_ms", hold_ms), ("deadline_ms", ttl_ms)] {
            assert!(
                (field(name) - now_ms).abs_diff(asked_ms) <= passed_ms,
                "{name}: {record:?}"
            );
        }
        assert_eq!(router.ask(&renew_turn), ":0");
        assert_eq!(router.ask(&format!("IDEM {turns} ABORT f o{version}")), ":1");
        assert!(shards[source].primary().ask(&renew_turn).starts_with("-MOVED"));
    }
    // HELP is not a key, although its slot belongs to shard 0.
    assert!(
        shards[1]
            .primary()
            .ask("IDEM HELP")
            .contains("EXTEND fingerprint owner")
    );
    shards.stop_and_verify();
}

/// The copy leaves the source during the hold, and reaches the target after it.
#[test]
fn a_slow_copy_does_not_revive_a_hold_that_the_source_has_reported_as_ended() {
    let (shards, gate) = gated([1, 1]);
    let source = shards[0].primary();
    let [asked, renewed] = ["a", "r"].map(|prefix| key_in(prefix, "0"));
    gate.hold(|message| matches!(message, ShardMessage::Keys { .. }));
    source.ask(&format!(
        "IDEM {renewed} BEGIN f o 600000 HOLD 1500; IDEM {asked} BEGIN f o 600000 HOLD 1500"
    ));
    move_until_held(&shards, &gate, "0");
    wait_until("the holds have ended", || {
        source
            .ask(&format!("IDEM {asked} BEGIN f x 1 HOLD 1"))
            .starts_with("[abandoned")
    });
    assert_eq!(source.ask(&format!("IDEM {renewed} EXTEND f o HOLD 60000")), ":0");
    gate.release();
    shards.move_slots(0, 1, "0");
    for key in [asked, renewed] {
        assert_eq!(
            shards[1]
                .primary()
                .ask(&format!("IDEM {key} EXTEND f o HOLD 60000")),
            ":0"
        );
    }
    shards.stop_and_verify();
}

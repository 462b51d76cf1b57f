//! Goal: a merge only adds knowledge, ends after one round, and hides no second attempt.
//!
//! Method: offer every record to every state of a key, over two fingerprints and three owners. The properties share no
//! rule with the table; `contract/idemmerge.case` has an example for each row.

use idem_protocol::idem::merge::{Existing, Merge, Shift, Timed, decide, is_offered, prolongs, stored};
use idem_protocol::idem::{IdemRecord, IdemState, Kept, Label, Origin};
use idem_protocol::{Deadline, UnixMs};

const NOW: UnixMs = UnixMs::new(1000);
const RETENTION_MS: u64 = 5000;

fn records() -> Vec<Timed<'static>> {
    let mut states = vec![
        IdemState::Pending,
        IdemState::Held { until_ms: 900 },
        IdemState::Completed,
    ];
    // The last time is in the future, as after a move to a server whose clock is behind.
    for time_ms in [100, 700, 2000] {
        let origin = Origin {
            begun_ms: time_ms,
            created_ms: time_ms - 50,
        };
        states.push(IdemState::Released(origin));
        for is_forgotten in [false, true] {
            states.push(IdemState::Kept(Kept {
                hold_until_ms: time_ms + 10,
                ttl_ms: RETENTION_MS,
                origin,
                replaces_released: false,
                is_forgotten,
                is_sliding: false,
            }));
        }
    }
    let mut records = Vec::new();
    for state in states {
        for fingerprint in [&b"f"[..], b"g"] {
            for owner in [&b"a"[..], b"b", b"b-forgotten"] {
                for deadline in [1500, 9000].map(Deadline::at) {
                    let result = if state == IdemState::Completed { owner } else { b"" };
                    records.push(Timed {
                        record: IdemRecord {
                            state,
                            fingerprint,
                            owner,
                            result,
                            label: Label::NONE,
                        },
                        deadline,
                    });
                }
            }
        }
    }
    records
}

fn offers() -> Vec<Timed<'static>> {
    records()
        .into_iter()
        .filter(|offer| is_offered(offer.record.state))
        .collect()
}

fn key_states() -> impl Iterator<Item = Existing<'static>> {
    records()
        .into_iter()
        .map(Existing::Record)
        .chain([Existing::Nothing, Existing::Other])
}

fn merged<'a>(existing: Existing<'a>, offer: Timed<'a>) -> Existing<'a> {
    match decide(existing, offer.record) {
        Merge::Store | Merge::Supersede => Existing::Record(stored(existing, offer, NOW)),
        Merge::Unchanged | Merge::Differs => existing,
    }
}

/// 0 without an attempt, 1 for a pending one, and 2 for a value that is final.
fn rank(existing: Existing<'_>) -> u8 {
    match existing {
        Existing::Nothing => 0,
        Existing::Other => 2,
        Existing::Record(Timed { record, .. }) => match record.state {
            IdemState::Completed => 2,
            state if state.is_released() || state.is_forgotten() => 0,
            _ => 1,
        },
    }
}

fn each_pair(check: impl Fn(Existing<'static>, Timed<'static>)) {
    let offers = offers();
    for existing in key_states() {
        offers.iter().for_each(|offer| check(existing, *offer));
    }
}

#[test]
fn a_write_raises_the_rank_and_a_repeat_writes_nothing() {
    each_pair(|before, offer| {
        let after = merged(before, offer);
        assert!(
            after == before || rank(after) > rank(before),
            "{before:?} {offer:?}"
        );
        let again = decide(after, offer.record);
        assert!(
            matches!(again, Merge::Unchanged | Merge::Differs),
            "{before:?} {offer:?}"
        );
    });
}

#[test]
fn the_key_reaches_the_rank_of_the_offer_or_is_reported() {
    each_pair(|before, offer| {
        let was_released = matches!(before, Existing::Record(Timed { record, .. })
            if record.state.is_released() && record.owner == offer.record.owner && offer.record.state.is_pending());
        let has_arrived = rank(merged(before, offer)) >= rank(Existing::Record(offer));
        assert!(
            has_arrived || was_released || decide(before, offer.record) == Merge::Differs,
            "{before:?} {offer:?}"
        );
    });
}

#[test]
fn exactly_the_second_attempts_are_reported() {
    each_pair(|before, offer| {
        let is_second_attempt = match before {
            Existing::Record(Timed { record, .. }) if rank(before) > 0 => {
                let was_resolver = rank(before) == 2 && record.owner == b"b-forgotten";
                record.fingerprint != offer.record.fingerprint
                    || (record.owner != offer.record.owner && !was_resolver)
            }
            other => other == Existing::Other,
        };
        let is_reported = matches!(decide(before, offer.record), Merge::Differs | Merge::Supersede);
        assert_eq!(is_reported, is_second_attempt, "{before:?} {offer:?}");
    });
}

#[test]
fn no_operation_gets_younger_and_no_deadline_earlier() {
    each_pair(|before, offer| {
        let after = merged(before, offer);
        let Existing::Record(written) = after else { return };
        if after == before {
            return;
        }
        let replaced = match before {
            Existing::Record(replaced) => Some(replaced),
            _ => None,
        };
        assert!(written.deadline >= offer.deadline);
        assert_eq!(
            written.record.state.hold_until_ms(),
            offer.record.state.hold_until_ms()
        );
        if let Some(origin) = written.record.state.origin() {
            let offered = offer.record.state.origin().unwrap();
            assert!(origin.begun_ms <= offered.begun_ms.min(NOW.get()));
            assert!(origin.created_ms <= offered.created_ms.min(NOW.get()));
            let earlier = replaced.and_then(|replaced| replaced.record.state.origin());
            assert!(earlier.is_none_or(|earlier| origin.created_ms <= earlier.created_ms));
            let kept = written.record.state.kept().unwrap();
            assert_eq!(
                kept.replaces_released,
                earlier.is_some(),
                "an ABORT keeps that age"
            );
        }
        if let Some(pending) =
            replaced.filter(|replaced| replaced.record.state.is_pending() && rank(after) == 2)
        {
            let promised_ms = match pending.record.state {
                IdemState::Kept(_) => NOW.get() + RETENTION_MS,
                _ => pending.deadline.get(),
            };
            assert!(written.deadline.get() >= promised_ms, "{before:?} {offer:?}");
        }
    });
}

#[test]
fn an_offer_prolongs_only_its_own_attempt_and_undoes_every_expire() {
    each_pair(|before, offer| {
        let Existing::Record(found) = before else { return };
        let is_own =
            (found.record.fingerprint, found.record.owner) == (offer.record.fingerprint, offer.record.owner);
        if prolongs(before, offer) {
            assert!(is_own && rank(before) > 0, "{found:?} {offer:?}");
            assert!(offer.deadline > found.deadline);
        } else {
            // An EXPIRE changes only the deadline.
            assert!(found.record != offer.record || found.deadline >= offer.deadline);
        }
    });
}

/// With two fingerprints, the first offer wins, and the second one is reported.
#[test]
fn two_offers_of_one_request_complete_the_key_in_either_order() {
    let offers = Vec::from_iter(
        offers()
            .into_iter()
            .filter(|offer| offer.record.fingerprint == b"f"),
    );
    each_pair(|before, first| {
        for second in offers.iter().filter(|_| first.record.fingerprint == b"f") {
            let one_way = merged(merged(before, first), *second);
            let other_way = merged(merged(before, *second), first);
            assert_eq!(
                rank(one_way) == 2,
                rank(other_way) == 2,
                "{before:?} {first:?} {second:?}"
            );
        }
    });
}

#[test]
fn a_shift_moves_each_time_only_in_its_safe_direction() {
    for (ahead_ms, later_ms, earlier_ms) in [(7, 7, 0), (-7, 0, 7)] {
        let shift = Shift { ahead_ms };
        assert_eq!(shift.event(NOW).get(), NOW.get() + later_ms - earlier_ms);
        for copied in offers() {
            let shifted = shift.offer(copied);
            let (before, after) = (copied.record.state, shifted.record.state);
            assert_eq!(shifted.deadline.get(), copied.deadline.get() + later_ms);
            assert_eq!(
                after.hold_until_ms(),
                before.hold_until_ms().map(|ms| ms + later_ms)
            );
            let origin = before.origin().map(|origin| Origin {
                begun_ms: origin.begun_ms - earlier_ms,
                created_ms: origin.created_ms - earlier_ms,
            });
            assert_eq!(after.origin(), origin);

            let deadline = Deadline::KEPT;
            assert_eq!(shift.offer(Timed { deadline, ..copied }).deadline, deadline);
        }
    }
}

//! Compares the keyspace with the model on random logs, with expiry and maintenance at random times. Also checks that
//! replay is idempotent.

use idem_protocol::UnixMs;
use proptest::prelude::*;

use super::keyspaces;
use super::model::{Model, content, live_at};
use super::operations::{Logged, cases, log, span};
use crate::digest::digest;
use crate::keyspace::Keyspace;

/// Background work between two records.
#[derive(Clone, Debug)]
enum Background {
    Nothing,
    /// Removes expired entries, with this lag in milliseconds and this budget per call.
    RemoveExpired(u64, usize),
    Maintain(usize),
}

fn background() -> impl Strategy<Value = Background> {
    let lag = prop_oneof![Just(0), span()];
    prop_oneof![
        2 => Just(Background::Nothing),
        2 => (lag, 1_usize..20).prop_map(|(lag, budget)| Background::RemoveExpired(lag, budget)),
        1 => (0_usize..20).prop_map(Background::Maintain),
    ]
}

/// Removes expired entries from the keyspace and the model. Asserts that no entry is removed early or a whole slot
/// late.
fn remove_expired(keyspace: &mut Keyspace, model: &mut Model, up_to: u64, budget: usize) {
    while keyspace.remove_expired(UnixMs::new(up_to), budget).more {}
    assert!(!keyspace.due(UnixMs::new(up_to)));
    let left = content(keyspace);
    model.content.retain(|key, (deadline, _)| {
        let stays = left.contains_key(key);
        assert!(
            stays || (*deadline != 0 && *deadline <= up_to),
            "{key:?} was removed before its deadline {deadline}"
        );
        assert!(
            !stays || *deadline == 0 || deadline.saturating_add(255) > up_to,
            "{key:?} stayed after {deadline}"
        );
        stays
    });
}

fn check(keyspace: &Keyspace, model: &Model) {
    keyspace.check();
    assert_eq!(content(keyspace), model.content);
    for db in 0..3 {
        assert_eq!(keyspace.len(db), model.len(db));
        assert_eq!(keyspace.expires(db), model.expires(db));
    }
    assert_eq!(keyspace.idem_records(), model.idem_records(|_| true));
    assert_eq!(
        keyspace.idem_pending_records(),
        model.idem_records(|state| state.word() == "pending")
    );
}

proptest! {
    #![proptest_config(cases(50))]

    #[test]
    fn content_counts_and_digest(log in log(60), background in prop::collection::vec(background(), 60)) {
        let mut digests = Vec::new();
        for mut keyspace in keyspaces() {
            let mut model = Model::default();
            for (logged, background) in log.iter().zip(&background) {
                logged.apply(&mut keyspace);
                model.apply(logged);
                match background {
                    Background::Nothing => {}
                    Background::RemoveExpired(lag, budget) => {
                        remove_expired(&mut keyspace, &mut model, logged.time.saturating_sub(*lag), *budget);
                    }
                    Background::Maintain(budget) => _ = keyspace.maintain(UnixMs::new(logged.time), *budget),
                }
                check(&keyspace, &model);
            }
            let now = UnixMs::new(log.last().map_or(0, |logged| logged.time));
            digests.push(digest(&keyspace, now));
        }
        prop_assert!(digests.iter().all(|digest| *digest == digests[0]));
    }

    #[test]
    fn replaying_a_range_again_changes_nothing(log in log(60), from in 0_usize..60, removes_expired in any::<bool>()) {
        for mut keyspace in keyspaces() {
            let apply = |keyspace: &mut Keyspace, log: &[Logged]| {
                for logged in log {
                    logged.apply(keyspace);
                    if removes_expired {
                        keyspace.remove_expired(UnixMs::new(logged.time), 100);
                        keyspace.maintain(UnixMs::new(logged.time), 100);
                    }
                }
            };
            apply(&mut keyspace, &log);
            let now = UnixMs::new(log.last().map_or(0, |logged| logged.time));
            let once = (live_at(content(&keyspace), now), digest(&keyspace, now));
            for _ in 0..2 {
                apply(&mut keyspace, &log[from.min(log.len())..]);
                keyspace.check();
                prop_assert_eq!(&live_at(content(&keyspace), now), &once.0);
                prop_assert_eq!(digest(&keyspace, now), once.1);
            }
        }
    }
}

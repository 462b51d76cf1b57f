//! Goal: the transition functions match the tables in docs/reference/idem.md, and no call sequence breaks their guarantees.
//!
//! Method: for every stored record and argument, exactly one table row must apply and match the function. Then run
//! every sequence of five calls over two fingerprints, two owners, two results and expiry.

use idem_protocol::idem::transition::{
    Abort, Begin, BeginFlags, Complete, Pending, abort, begin, complete, pending,
};
use idem_protocol::idem::{IdemRecord, IdemState, Label};

const FINGERPRINTS: [&[u8]; 3] = [b"f", b"g", b"ff"];
const OWNERS: [&[u8]; 3] = [b"o", b"p", b"oo"];
const RESULTS: [&[u8]; 3] = [b"", b"r", b"s"];
const HELD: IdemState = IdemState::Held { until_ms: 100 };

/// Every possible state of a key: missing, or any record built from the constants above.
fn key_states() -> Vec<Option<IdemRecord<'static>>> {
    let mut key_states = vec![None];
    for fingerprint in FINGERPRINTS {
        for owner in OWNERS {
            for state in [IdemState::Pending, HELD] {
                key_states.push(Some(IdemRecord {
                    state,
                    fingerprint,
                    owner,
                    result: b"",
                    label: Label::NONE,
                }));
            }
            for result in RESULTS {
                key_states.push(Some(IdemRecord {
                    state: IdemState::Completed,
                    fingerprint,
                    owner,
                    result,
                    label: Label::NONE,
                }));
            }
        }
    }
    key_states
}

/// The one row that applies.
fn only<T>(rows: impl IntoIterator<Item = (bool, T)>) -> T {
    let mut matching = rows.into_iter().filter(|(applies, _)| *applies);
    let (_, answer) = matching.next().expect("some row applies");
    assert!(matching.next().is_none(), "rows exclude each other");
    answer
}

/// The tables treat a held record as pending.
fn is(live: Option<IdemRecord<'_>>, state: IdemState) -> bool {
    live.is_some_and(|record| record.state == state || (record.state, state) == (HELD, IdemState::Pending))
}

#[test]
fn begin_matches_its_table() {
    for live in key_states() {
        for fingerprint in FINGERPRINTS {
            let same = live.is_some_and(|record| record.fingerprint == fingerprint);
            let result = live.map_or(&b""[..], |record| record.result);
            let rows = [
                (live.is_none(), Begin::Acquire),
                (live.is_some() && !same, Begin::Conflict),
                // `begin` does not take the owner, so this holds for the same owner too.
                (is(live, IdemState::Pending) && same, Begin::Pending),
                (
                    is(live, IdemState::Completed) && same,
                    Begin::Completed { result },
                ),
            ];
            assert_eq!(begin(live, fingerprint), only(rows), "{live:?} {fingerprint:?}");
        }
    }
}

#[test]
fn the_reply_to_a_pending_record_matches_its_table() {
    let flags = [(false, false), (false, true), (true, false), (true, true)];
    for record in key_states()
        .into_iter()
        .flatten()
        .filter(|record| record.state.is_pending())
    {
        for ((_, owner, _), (has_hold, is_retryable), now_ms) in arguments()
            .flat_map(|arguments| flags.map(|flags| (arguments, flags)))
            .flat_map(|(arguments, flags)| [0, 99, 100, u64::MAX].map(|now_ms| (arguments, flags, now_ms)))
        {
            let has_ended = record.state == HELD && now_ms >= 100;
            let is_own = is_retryable && record.owner == owner;
            let rows = [
                (!has_ended && is_own, Pending::Reacquired),
                (has_ended && has_hold, Pending::Abandoned { since_ms: 100 }),
                (
                    has_ended && !has_hold && is_own,
                    Pending::TooLate { since_ms: 100 },
                ),
                (!(is_own || has_ended && has_hold), Pending::Running),
            ];
            let flags = BeginFlags {
                has_hold,
                is_retryable,
            };
            assert_eq!(
                pending(record, owner, flags, now_ms),
                only(rows),
                "{record:?} {flags:?} {now_ms}"
            );
        }
    }
}

#[test]
fn complete_matches_its_table() {
    for live in key_states() {
        for (fingerprint, owner, result) in arguments() {
            let exact = live.is_some_and(|record| record.fingerprint == fingerprint && record.owner == owner);
            let stored = live.is_some_and(|record| record.result == result);
            let (pending, completed) = (is(live, IdemState::Pending), is(live, IdemState::Completed));
            let rows = [
                (pending && exact, Complete::Store),
                (completed && exact && stored, Complete::AlreadyStored),
                (
                    live.is_none() || !exact || (completed && !stored),
                    Complete::Refused,
                ),
            ];
            let found = complete(live, fingerprint, owner, result);
            assert_eq!(found, only(rows), "{live:?} {fingerprint:?} {owner:?} {result:?}");
        }
    }
}

#[test]
fn abort_matches_its_table() {
    for live in key_states() {
        for (fingerprint, owner, _) in arguments() {
            let exact = live.is_some_and(|record| record.fingerprint == fingerprint && record.owner == owner);
            let pending = is(live, IdemState::Pending);
            let rows = [
                (pending && exact, Abort::Remove),
                (!pending || !exact, Abort::Refused),
            ];
            assert_eq!(
                abort(live, fingerprint, owner),
                only(rows),
                "{live:?} {fingerprint:?} {owner:?}"
            );
        }
    }
}

/// A key never holds an aborted record. The functions must be safe even if it did.
#[test]
fn an_aborted_record_permits_nothing() {
    let live = Some(IdemRecord {
        state: IdemState::Aborted,
        fingerprint: b"f",
        owner: b"o",
        result: b"",
        label: Label::NONE,
    });
    assert_eq!(begin(live, b"f"), Begin::Pending);
    assert_eq!(begin(live, b"g"), Begin::Conflict);
    assert_eq!(complete(live, b"f", b"o", b""), Complete::Refused);
    assert_eq!(abort(live, b"f", b"o"), Abort::Refused);
}

fn arguments() -> impl Iterator<Item = (&'static [u8], &'static [u8], &'static [u8])> {
    FINGERPRINTS.into_iter().flat_map(|fingerprint| {
        OWNERS.into_iter().flat_map(move |owner| {
            RESULTS
                .into_iter()
                .map(move |result| (fingerprint, owner, result))
        })
    })
}

#[derive(Clone, Copy, Debug)]
enum Call {
    Begin(&'static [u8], &'static [u8]),
    Complete(&'static [u8], &'static [u8], &'static [u8]),
    Abort(&'static [u8], &'static [u8]),
    /// The deadline passes.
    Expire,
}

fn calls() -> Vec<Call> {
    let mut calls = vec![Call::Expire];
    for fingerprint in &FINGERPRINTS[..2] {
        for owner in &OWNERS[..2] {
            calls.extend([Call::Begin(fingerprint, owner), Call::Abort(fingerprint, owner)]);
            calls.extend(
                RESULTS[..2]
                    .iter()
                    .map(|result| Call::Complete(fingerprint, owner, result)),
            );
        }
    }
    calls
}

/// The stored record, and the replies that clients received since the key was last free.
#[derive(Clone, Copy, Default)]
struct KeyState {
    live: Option<IdemRecord<'static>>,
    holder: Option<(&'static [u8], &'static [u8])>,
    stored: Option<&'static [u8]>,
}

impl KeyState {
    fn step(self, call: Call) -> KeyState {
        match call {
            Call::Expire => KeyState::default(),
            Call::Begin(fingerprint, owner) => match begin(self.live, fingerprint) {
                Begin::Acquire => {
                    assert!(self.holder.is_none(), "acquired twice before expiry or abort");
                    let record = IdemRecord {
                        state: IdemState::Pending,
                        fingerprint,
                        owner,
                        result: b"",
                        label: Label::NONE,
                    };
                    KeyState {
                        live: Some(record),
                        holder: Some((fingerprint, owner)),
                        stored: None,
                    }
                }
                Begin::Conflict => {
                    assert_ne!(self.holder.map(|(held, _)| held), Some(fingerprint));
                    self
                }
                Begin::Pending => {
                    assert!(
                        self.stored.is_none(),
                        "a stored result never becomes pending again"
                    );
                    self
                }
                Begin::Completed { result } => {
                    assert_eq!(self.stored, Some(result), "a replay returns the first result");
                    self
                }
            },
            Call::Complete(fingerprint, owner, result) => {
                match complete(self.live, fingerprint, owner, result) {
                    Complete::Store => {
                        assert_eq!(
                            self.holder,
                            Some((fingerprint, owner)),
                            "only the owner may complete"
                        );
                        assert!(self.stored.is_none(), "a result is never overwritten");
                        let record = IdemRecord {
                            state: IdemState::Completed,
                            fingerprint,
                            owner,
                            result,
                            label: Label::NONE,
                        };
                        KeyState {
                            live: Some(record),
                            stored: Some(result),
                            ..self
                        }
                    }
                    Complete::AlreadyStored => {
                        assert_eq!(
                            (self.holder, self.stored),
                            (Some((fingerprint, owner)), Some(result))
                        );
                        self
                    }
                    Complete::Refused => self,
                }
            }
            Call::Abort(fingerprint, owner) => match abort(self.live, fingerprint, owner) {
                Abort::Remove => {
                    assert_eq!(
                        self.holder,
                        Some((fingerprint, owner)),
                        "only the owner may abort"
                    );
                    assert!(self.stored.is_none(), "a stored result is never removed");
                    KeyState::default()
                }
                Abort::Refused => self,
            },
        }
    }
}

#[test]
fn no_call_sequence_breaks_a_guarantee() {
    fn explore(state: KeyState, calls: &[Call], left: usize, explored: &mut u64) {
        *explored += 1;
        if left > 0 {
            calls
                .iter()
                .for_each(|call| explore(state.step(*call), calls, left - 1, explored));
        }
    }
    let (calls, mut explored) = (calls(), 0);
    assert_eq!(calls.len(), 17);
    explore(KeyState::default(), &calls, 5, &mut explored);
    assert_eq!(explored, (0..=5).map(|length| 17u64.pow(length)).sum());
}

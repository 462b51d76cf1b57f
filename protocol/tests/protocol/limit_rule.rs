//! Goal: `limit::call` follows the formulas in docs/reference/commands.md, and every refusal reports the shortest sufficient
//! wait.
//!
//! Method: compare all short call sequences with a model that lists every call and finds waits by brute force. Property
//! tests cover large values.

use idem_protocol::limit::{
    BUCKET_MAX, CALLS_MAX, Call, LimitRecord, Mode, TOKEN_PARTS, Usage, Verdict, call,
};
use idem_protocol::{Deadline, UnixMs};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

const MODES: [Mode; 3] = [Mode::Fixed, Mode::Sliding, Mode::Tokens];
const START: u64 = 1_000;

/// A reference model that stores every counted call.
#[derive(Clone, Debug, Default)]
struct Model {
    /// The start and length of the first window; `None` before the first call.
    opened: Option<(u64, u64)>,
    /// The time of each counted call.
    counted: Vec<u64>,
    /// A bucket's level after its last withdrawal, followed by that withdrawal's time and bucket size.
    level: u128,
    withdrawn_at: u64,
    full: u128,
}

impl Model {
    /// The number of calls of cost 1 left after this call, or `None` if this call does not fit.
    fn fits(&self, mode: Mode, ask: Call, now: u64) -> Option<u32> {
        let max = u128::from(ask.max);
        let left = match (self.opened.filter(|_| !self.has_expired(mode, now)), mode) {
            (None, _) => max - u128::from(ask.cost),
            (Some(_), Mode::Fixed) => max.checked_sub(self.counted.len() as u128 + 1)?,
            (Some((opened, window)), Mode::Sliding) => {
                let index = |time: u64| (time - opened) / window;
                let in_window =
                    |wanted: u64| self.counted.iter().filter(|time| index(**time) == wanted).count() as u128;
                let this = in_window(index(now));
                let before = index(now).checked_sub(1).map_or(0, in_window);
                let rest = u128::from(window - (now - opened) % window);
                // Compute the floor by search, independently of the division under test.
                let weighted = (0..=before)
                    .rev()
                    .find(|whole| whole * u128::from(window) <= before * rest);
                max.checked_sub(this + weighted.expect("0 always qualifies") + 1)?
            }
            (Some((_, window)), Mode::Tokens) => {
                let level = self.level_at(max * u128::from(TOKEN_PARTS), window, now);
                level.checked_sub(u128::from(ask.cost) * u128::from(TOKEN_PARTS))? / u128::from(TOKEN_PARTS)
            }
        };
        Some(u32::try_from(left).expect("no more than max"))
    }

    fn level_at(&self, full: u128, window: u64, now: u64) -> u128 {
        let refilled = u128::from(now - self.withdrawn_at) * full / u128::from(window);
        (self.level + refilled).min(full)
    }

    /// Whether the earlier calls no longer have any effect.
    fn has_expired(&self, mode: Mode, now: u64) -> bool {
        let Some((opened, window)) = self.opened else {
            return true;
        };
        let last = self.counted.last().copied().unwrap_or(opened);
        match mode {
            Mode::Fixed => now >= opened + window,
            Mode::Sliding => (now - opened) / window >= (last - opened) / window + 2,
            Mode::Tokens => self.level_at(self.full, window, now) == self.full,
        }
    }

    fn count(&mut self, mode: Mode, ask: Call, now: u64) {
        let full = u128::from(ask.max) * u128::from(TOKEN_PARTS);
        if self.has_expired(mode, now) {
            *self = Model {
                opened: Some((now, u64::from(ask.window_ms))),
                level: full,
                ..Model::default()
            };
        } else {
            let (_, window) = self.opened.expect("a live model has a window");
            self.level = self.level_at(full, window, now);
        }
        self.level = self
            .level
            .saturating_sub(u128::from(ask.cost) * u128::from(TOKEN_PARTS));
        self.counted.push(now);
        (self.withdrawn_at, self.full) = (now, full);
    }
}

/// The key's record and deadline.
type Stored = Option<(LimitRecord, Deadline)>;

fn live(stored: Stored, now: u64) -> Stored {
    stored.filter(|(_, deadline)| !deadline.has_expired(UnixMs::new(now)))
}

fn ask(stored: Stored, call_: Call, now: u64) -> Verdict {
    call(live(stored, now), call_, UnixMs::new(now))
}

/// Applies one call to the model and the implementation, and compares the results.
fn check_call(model: &mut Model, stored: &mut Stored, mode: Mode, call: Call, now: u64) {
    let expected = model.fits(mode, call, now);
    match ask(*stored, call, now) {
        Verdict::Fits {
            record,
            deadline,
            left,
        } => {
            assert_eq!(expected, Some(left), "{call:?} at {now} on {stored:?}");
            assert_eq!(LimitRecord::decode(&record.encode()), Some(record));
            assert_eq!(deadline.get(), record.expires_at());
            model.count(mode, call, now);
            *stored = Some((record, deadline));
            // The deadline matches the model to the millisecond.
            assert!(
                model.has_expired(mode, deadline.get()),
                "{call:?} at {now}: {record:?}"
            );
            assert!(
                !model.has_expired(mode, deadline.get() - 1),
                "{call:?} at {now}: {record:?}"
            );
        }
        Verdict::Refused { retry_ms } => {
            assert_eq!(expected, None, "{call:?} at {now} on {stored:?}");
            let first = (1..).find(|wait| model.fits(mode, call, now + wait).is_some());
            assert_eq!(Some(retry_ms), first, "{call:?} at {now} on {stored:?}");
            let fits = |at| matches!(ask(*stored, call, at), Verdict::Fits { .. });
            assert!(fits(now + retry_ms) && !fits(now + retry_ms - 1));
        }
        Verdict::OtherMode => panic!("one mode only"),
    }
}

/// Every sequence of three calls over five waits, three maxima, two windows and all costs. `IDEM_LONG=1` adds a fourth call.
#[test]
fn every_short_history() {
    let is_long = std::env::var_os("IDEM_LONG").is_some_and(|value| value == "1");
    let calls = if is_long { 4 } else { 3 };
    for mode in MODES {
        let mut alphabet = Vec::new();
        for wait in [0, 1, 2, 3, 7] {
            for max in 1..=3 {
                for window_ms in [3, 4] {
                    for cost in 1..=if mode == Mode::Tokens { max } else { 1 } {
                        alphabet.push((
                            wait,
                            Call {
                                mode,
                                max,
                                window_ms,
                                cost,
                            },
                        ));
                    }
                }
            }
        }
        check_all(&alphabet, calls, mode, &Model::default(), None, START);
    }
}

fn check_all(alphabet: &[(u64, Call)], depth: usize, mode: Mode, model: &Model, stored: Stored, now: u64) {
    if depth == 0 {
        return;
    }
    for (wait, call) in alphabet {
        let (mut model, mut stored) = (model.clone(), stored);
        check_call(&mut model, &mut stored, mode, *call, now + wait);
        check_all(alphabet, depth - 1, mode, &model, stored, now + wait);
    }
}

/// Rounding errors would accumulate in a long history.
#[test]
fn long_histories() {
    for mode in MODES {
        for max in 1..=5 {
            for window_ms in 1..=7 {
                let (mut model, mut stored, mut now) = (Model::default(), None, START);
                let mut state = u64::from(max * 31 + window_ms);
                for _ in 0..300 {
                    state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                    now += [0, 0, 1, 1, 2, 3, 5, 16][usize::try_from(state >> 61).unwrap()];
                    let cost = if mode == Mode::Tokens {
                        1 + u32::try_from(state >> 40 & 7).unwrap() % max
                    } else {
                        1
                    };
                    check_call(
                        &mut model,
                        &mut stored,
                        mode,
                        Call {
                            mode,
                            max,
                            window_ms,
                            cost,
                        },
                        now,
                    );
                }
            }
        }
    }
}

#[test]
fn left_counts_the_remaining_calls() {
    for mode in MODES {
        for max in 1..=6 {
            let call = Call {
                mode,
                max,
                window_ms: 100,
                cost: 1,
            };
            let mut stored = None;
            for expected in (0..max).rev() {
                let Verdict::Fits {
                    record,
                    deadline,
                    left,
                } = ask(stored, call, START)
                else {
                    panic!("{mode:?}: {expected} of {max} were left");
                };
                assert_eq!(left, expected);
                stored = Some((record, deadline));
            }
            assert!(matches!(ask(stored, call, START), Verdict::Refused { .. }));
        }
    }
}

/// Worked examples.
#[test]
fn single_calls() {
    let record = |max, usage| LimitRecord {
        max,
        window_ms: 1000,
        start_ms: START,
        usage,
    };
    let fixed = |count| record(10, Usage::Fixed { count, previous: 0 });
    let sliding = |count, previous| record(10, Usage::Sliding { count, previous });
    let tokens = |halves: u64| {
        record(
            10,
            Usage::Tokens {
                level: halves * TOKEN_PARTS / 2,
            },
        )
    };
    // `expected` is `Ok(calls left)` or `Err(wait in ms)`.
    let check = |stored: LimitRecord, mode, max, cost, after, expected: Result<u32, u64>| {
        let call = Call {
            mode,
            max,
            window_ms: 5,
            cost,
        };
        let stored = Some((stored, Deadline::at(stored.expires_at())));
        let found = match ask(stored, call, START + after) {
            Verdict::Fits { record, left, .. } => {
                assert_eq!(record.window_ms, 1000, "a live record keeps its window");
                Ok(left)
            }
            Verdict::Refused { retry_ms } => Err(retry_ms),
            Verdict::OtherMode => panic!("the modes are equal"),
        };
        assert_eq!(found, expected, "{call:?} after {after} on {stored:?}");
    };
    check(fixed(9), Mode::Fixed, 10, 1, 999, Ok(0));
    check(fixed(10), Mode::Fixed, 10, 1, 0, Err(1000));
    check(fixed(10), Mode::Fixed, 10, 1, 999, Err(1));
    check(fixed(10), Mode::Fixed, 12, 1, 0, Ok(1));
    check(fixed(10), Mode::Fixed, 3, 1, 400, Err(600));
    // Half of the previous window still counts: 5 of 10.
    check(sliding(4, 10), Mode::Sliding, 10, 1, 500, Ok(0));
    check(sliding(5, 10), Mode::Sliding, 10, 1, 500, Err(1));
    check(sliding(5, 10), Mode::Sliding, 10, 1, 501, Ok(0));
    check(sliding(9, 10), Mode::Sliding, 10, 1, 500, Err(401));
    // The current window is full. Its weight must drop from ten to nine in the next window.
    check(sliding(10, 0), Mode::Sliding, 10, 1, 500, Err(501));
    check(sliding(10, 0), Mode::Sliding, 10, 1, 1001, Ok(0));
    check(sliding(10, 7), Mode::Sliding, 10, 1, 1500, Ok(4));
    // Ten a second: one each 100 ms.
    check(tokens(2), Mode::Tokens, 10, 1, 0, Ok(0));
    check(tokens(1), Mode::Tokens, 10, 1, 0, Err(50));
    check(tokens(1), Mode::Tokens, 10, 1, 49, Err(1));
    check(tokens(1), Mode::Tokens, 10, 1, 50, Ok(0));
    check(tokens(0), Mode::Tokens, 10, 10, 1, Err(999));
    check(tokens(18), Mode::Tokens, 10, 10, 1, Err(99));
    check(tokens(18), Mode::Tokens, 4, 4, 0, Ok(0));
}

#[test]
fn another_mode_is_rejected_until_the_record_expires() {
    for before in MODES {
        for after in MODES {
            let first = Call {
                mode: before,
                max: 2,
                window_ms: 10,
                cost: 1,
            };
            let Verdict::Fits { record, deadline, .. } = ask(None, first, START) else {
                panic!("a first call fits");
            };
            assert_eq!(record.mode(), before);
            let second = Call { mode: after, ..first };
            let same = before == after;
            assert_eq!(
                ask(Some((record, deadline)), second, START + 1) == Verdict::OtherMode,
                !same
            );
            assert!(matches!(
                ask(Some((record, deadline)), second, deadline.get()),
                Verdict::Fits { .. }
            ));
        }
    }
}

/// `PERSIST` and a later `EXPIRE` change nothing; an earlier one shortens the wait.
#[test]
fn other_deadlines() {
    for mode in MODES {
        let ask_one = Call {
            mode,
            max: 1,
            window_ms: 1000,
            cost: 1,
        };
        let Verdict::Fits { record, deadline, .. } = ask(None, ask_one, START) else {
            panic!("a first call fits");
        };
        let refused = ask(Some((record, deadline)), ask_one, START + 10);
        for other in [Deadline::NONE, Deadline::at(deadline.get() + 5000)] {
            assert_eq!(ask(Some((record, other)), ask_one, START + 10), refused);
            assert!(matches!(
                ask(Some((record, other)), ask_one, deadline.get()),
                Verdict::Fits { .. }
            ));
        }
        let earlier = Deadline::at(START + 50);
        assert_eq!(
            ask(Some((record, earlier)), ask_one, START + 10),
            Verdict::Refused { retry_ms: 40 }
        );
    }
}

fn near<T: Copy + std::fmt::Debug + 'static>(values: &'static [T]) -> impl Strategy<Value = T> {
    prop::sample::select(values)
}

prop_compose! {
    /// Any valid record, biased towards boundary values.
    fn any_record()(
        mode in 0..3,
        max in prop_oneof![1..=CALLS_MAX, near(&[1, 2, 1000, BUCKET_MAX, CALLS_MAX])],
        window_ms in prop_oneof![1..=u32::MAX, near(&[1, 2, 1000, u32::MAX])],
        start_ms in prop_oneof![near(&[0, START, (1 << 48) - 1]), 0..=UnixMs::MAX.get()],
        share in any::<u64>(),
        previous in prop_oneof![0..=CALLS_MAX, near(&[0, 1, CALLS_MAX])],
    ) -> LimitRecord {
        let within = |most: u64| share % (most + 1);
        let count = 1 + u32::try_from(within(u64::from(max) - 1)).expect("below max");
        let bucket = max.min(BUCKET_MAX);
        let (max, usage) = match mode {
            0 => (max, Usage::Fixed { count, previous: 0 }),
            1 => (max, Usage::Sliding { count, previous }),
            _ => (bucket, Usage::Tokens { level: within(u64::from(bucket - 1) * TOKEN_PARTS) }),
        };
        LimitRecord { max, window_ms, start_ms, usage }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 20_000,
        rng_seed: RngSeed::Fixed(0x11_317),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// A call never panics. It returns a valid record or the exact wait.
    #[test]
    fn the_wait_is_the_shortest(
        record in any_record(),
        after in prop_oneof![0_u64..1 << 34, near(&[0, 1, 999, 1000, 1001])],
        max in prop_oneof![1..=CALLS_MAX, near(&[1, 2, BUCKET_MAX, CALLS_MAX])],
        cost in any::<u32>(),
        share in any::<u64>(),
    ) {
        prop_assert_eq!(LimitRecord::decode(&record.encode()), Some(record));
        let mode = record.mode();
        let max = if mode == Mode::Tokens { max.min(BUCKET_MAX) } else { max };
        let cost = if mode == Mode::Tokens { 1 + cost % max } else { 1 };
        let asked = Call { mode, max, window_ms: 7, cost };
        let stored = Some((record, Deadline::at(record.expires_at())));
        let now = UnixMs::new(record.start_ms.saturating_add(after)).get();
        match ask(stored, asked, now) {
            Verdict::Fits { record, deadline, left } => {
                prop_assert_eq!(LimitRecord::decode(&record.encode()), Some(record));
                prop_assert!(deadline.get() > now && left < max);
            }
            Verdict::Refused { retry_ms } => {
                let fits = |at: u64| matches!(call(live(stored, at), asked, UnixMs::new(at)), Verdict::Fits { .. });
                // Times above the maximum cannot be tested.
                if now + retry_ms <= UnixMs::MAX.get() {
                    prop_assert!(fits(now + retry_ms), "not enough");
                    prop_assert!(!fits(now + retry_ms - 1), "too long");
                    prop_assert!(!fits(now + share % retry_ms), "it would have fitted in between");
                }
            }
            Verdict::OtherMode => prop_assert!(false, "the modes are equal"),
        }
    }
}

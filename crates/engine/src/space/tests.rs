//! One case per row, and the promises that hold for every combination of evidence.

use super::Verdict::{Fail, Half, Run, Wait};
use super::Write::{Compaction, Completion, Edit, Essential, Expiry, Extension, NewData, Replicated};
use super::*;

const WRITES: [Write; 8] = [
    NewData, Edit, Extension, Completion, Compaction, Expiry, Replicated, Essential,
];
/// The writes that must leave the reserve.
const ORDINARY: &[Write] = &[NewData, Edit, Compaction, Expiry];

fn backlog(bytes: u64) -> Option<ResultBacklog> {
    Some(ResultBacklog {
        bytes,
        limit_bytes: 100,
    })
}

fn with(change: impl Fn(&mut Evidence)) -> Evidence {
    let mut evidence = Evidence::default();
    change(&mut evidence);
    evidence
}

fn refused(fit: Fit) -> Evidence {
    Evidence {
        fit,
        is_spare_refused: true,
        ..Evidence::default()
    }
}

/// The writes that `stopped` does not name must run.
#[track_caller]
fn check(row: Row, evidence: Evidence, stopped: &[(Verdict, &[Write])]) {
    assert!(evidence.applies(row));
    for write in WRITES {
        let named = stopped.iter().find(|(_, writes)| writes.contains(&write));
        let expected = named.map_or(Run, |(verdict, _)| *verdict);
        assert_eq!(evidence.verdict(write), expected, "{write:?}");
    }
}

#[test]
fn a_tight_disk_stops_only_compaction() {
    for space in [Space::Tight, Space::NoSpare] {
        check(
            Row::DiskTight,
            with(|e| e.space = space),
            &[(Wait, &[Compaction])],
        );
    }
}

#[test]
fn a_short_disk_refuses_new_data_and_ignores_the_backlog() {
    for backlog in [None, backlog(200)] {
        let evidence = Evidence {
            space: Space::Short,
            backlog,
            ..Evidence::default()
        };
        check(
            Row::DiskShort,
            evidence,
            &[(Fail, &[NewData]), (Wait, &[Compaction])],
        );
    }
}

#[test]
fn compaction_waits_from_half_of_the_limit() {
    assert_eq!(with(|e| e.backlog = backlog(49)).verdict(Compaction), Run);
    for bytes in [50, 99] {
        check(
            Row::BacklogHalf,
            with(|e| e.backlog = backlog(bytes)),
            &[(Wait, &[Compaction])],
        );
    }
}

#[test]
fn new_data_waits_from_the_limit() {
    for bytes in [100, 199] {
        check(
            Row::BacklogAtLimit,
            with(|e| e.backlog = backlog(bytes)),
            &[(Wait, &[NewData, Compaction, Replicated])],
        );
    }
}

#[test]
fn completions_wait_from_twice_the_limit() {
    let waiting = [NewData, Edit, Extension, Completion, Compaction, Replicated];
    check(
        Row::BacklogTwice,
        with(|e| e.backlog = backlog(200)),
        &[(Wait, &waiting)],
    );
}

#[test]
fn a_failing_log_takes_nothing() {
    check(
        Row::LogFailing,
        with(|e| e.is_log_failing = true),
        &[(Fail, &WRITES)],
    );
}

#[test]
fn a_member_without_space_still_gets_completions_and_expiry() {
    check(
        Row::MemberLacksSpace,
        with(|e| e.members = Members::LackSpace),
        &[(Fail, &[NewData, Edit, Compaction])],
    );
}

#[test]
fn extensions_leave_half_of_a_members_reserve() {
    check(
        Row::MemberHalfUsed,
        with(|e| e.members = Members::HalfUsed),
        &[(Fail, &[NewData, Edit, Extension, Compaction])],
    );
}

#[test]
fn every_write_waits_for_the_next_group() {
    check(
        Row::GroupEnds,
        with(|e| e.fit = Fit::NextGroup),
        &[(Wait, &WRITES)],
    );
}

#[test]
fn every_write_waits_for_its_spare() {
    for fit in [Fit::TakesReserve, Fit::Nowhere] {
        check(Row::SpareComing, with(|e| e.fit = fit), &[(Wait, &WRITES)]);
    }
}

#[test]
fn a_completion_does_not_wait_for_a_new_reserve() {
    check(
        Row::ReserveComing,
        with(|e| e.fit = Fit::WithoutReserve),
        &[(Wait, ORDINARY), (Wait, &[Extension])],
    );
}

#[test]
fn the_reserve_serves_completions() {
    for fit in [Fit::TakesReserve, Fit::WithoutReserve] {
        check(
            Row::OnlyReserveLeft,
            refused(fit),
            &[(Fail, ORDINARY), (Half, &[Extension])],
        );
    }
}

#[test]
fn a_completion_waits_for_a_small_spare() {
    let evidence = Evidence {
        may_get_small_spare: true,
        ..refused(Fit::Nowhere)
    };
    check(
        Row::SmallSpareComing,
        evidence,
        &[
            (Fail, ORDINARY),
            (Half, &[Extension]),
            (Wait, &[Completion, Replicated, Essential]),
        ],
    );
}

#[test]
fn a_log_without_any_space_takes_nothing() {
    check(Row::NothingLeft, refused(Fit::Nowhere), &[(Fail, &WRITES)]);
}

fn all() -> Vec<Evidence> {
    fn vary<T: Copy>(all: &mut Vec<Evidence>, values: &[T], field: fn(&mut Evidence) -> &mut T) {
        for mut evidence in std::mem::take(all) {
            for value in values {
                *field(&mut evidence) = *value;
                all.push(evidence);
            }
        }
    }
    let spaces = [Space::Ample, Space::Tight, Space::NoSpare, Space::Short];
    let backlogs = [None, backlog(0), backlog(50), backlog(100), backlog(200)];
    let members = [Members::HaveSpace, Members::LackSpace, Members::HalfUsed];
    let fits = [
        Fit::Free,
        Fit::NextGroup,
        Fit::TakesReserve,
        Fit::WithoutReserve,
        Fit::Nowhere,
    ];
    let mut all = vec![Evidence::default()];
    vary(&mut all, &spaces, |e| &mut e.space);
    vary(&mut all, &backlogs, |e| &mut e.backlog);
    vary(&mut all, &[false, true], |e| &mut e.is_log_failing);
    vary(&mut all, &members, |e| &mut e.members);
    vary(&mut all, &fits, |e| &mut e.fit);
    vary(&mut all, &[false, true], |e| &mut e.is_spare_refused);
    vary(&mut all, &[false, true], |e| &mut e.may_get_small_spare);
    assert_eq!(all.len(), 2400);
    all
}

#[test]
fn no_row_applies_by_default() {
    assert!(TABLE.iter().all(|(row, _)| !Evidence::default().applies(*row)));
}

#[test]
fn essential_records_run_whenever_they_can_and_no_write_runs_otherwise() {
    for e in all() {
        let has_place = match e.fit {
            Fit::Free | Fit::WithoutReserve => true,
            Fit::TakesReserve => e.is_spare_refused,
            Fit::NextGroup | Fit::Nowhere => false,
        };
        let can_append = has_place && !e.is_log_failing;
        assert_eq!(e.verdict(Essential) == Run, can_append, "{e:?}");
        assert!(
            can_append || WRITES.iter().all(|write| e.verdict(*write) != Run),
            "{e:?}"
        );
    }
}

#[test]
fn background_work_stops_before_clients_and_begin_before_complete() {
    for e in all() {
        let runs = [Compaction, NewData, Edit, Extension, Completion, Essential]
            .map(|write| e.verdict(write) == Run);
        assert!(runs.is_sorted(), "{e:?}");
        assert!(
            e.fit == Fit::Free || ORDINARY.iter().all(|write| e.verdict(*write) != Run),
            "{e:?}"
        );
    }
}

#[test]
fn the_two_halves_give_the_verdict_of_the_whole_table() {
    for e in all() {
        let files = Evidence {
            space: e.space,
            backlog: e.backlog.filter(|_| !e.is_log_failing),
            ..Evidence::default()
        };
        let log = Evidence {
            space: Space::Ample,
            backlog: None,
            ..e
        };
        for write in WRITES {
            let in_halves = match files.verdict(write) {
                Run => log.verdict(write),
                stopped => stopped,
            };
            assert_eq!(in_halves, e.verdict(write), "{write:?} {e:?}");
            // Only the log can execute `Half`, and it asks for the verdict of a completion then.
            assert_ne!(files.verdict(write), Half);
            assert!(write == Extension || in_halves != Half);
        }
    }
}

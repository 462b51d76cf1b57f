//! Goal: decoders never allocate by a declared count or length, and reading a record does not allocate.
//!
//! Method: write huge counts at every offset of every golden vector, and track the largest allocation. The counters are
//! thread-local, so the other tests of this binary do not affect them.

#![allow(
    unsafe_code,
    reason = "a global allocator requires it; this one counts and delegates to the system allocator"
)]

use crate::support::formats::{FORMATS, fix_record_crc};
use crate::support::golden;
use idem_protocol::idem::transition::{Begin, abort, begin, complete};
use idem_protocol::idem::{IdemRecord, IdemState, Label};
use idem_protocol::wal::{PackedHash, Pair, RawRecord, Record};
use idem_protocol::{Deadline, Lsn, UnixMs};
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

thread_local! {
    /// This thread's number of allocations, and the largest one in bytes.
    static REQUESTS: Cell<u64> = const { Cell::new(0) };
    static LARGEST: Cell<usize> = const { Cell::new(0) };
}

struct Counting;

fn count(size: usize) {
    // The counters can be unavailable while a thread exits.
    let _ = REQUESTS.try_with(|requests| requests.set(requests.get() + 1));
    let _ = LARGEST.try_with(|largest| largest.set(largest.get().max(size)));
}

// SAFETY: every call delegates to the system allocator with unchanged arguments. The counters do not allocate.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size);
        unsafe { System.realloc(pointer, layout, size) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// The number of allocations by `work`, and the largest one in bytes.
fn measure(work: impl FnOnce()) -> (u64, usize) {
    let before = REQUESTS.get();
    LARGEST.set(0);
    work();
    (REQUESTS.get() - before, LARGEST.get())
}

#[test]
fn the_allocator_counts() {
    let (requests, largest) = measure(|| drop(std::hint::black_box(vec![1u8; 4321])));
    assert_eq!((requests, largest), (1, 4321));
}

#[test]
fn declared_lengths_cause_no_large_allocation() {
    for format in &FORMATS {
        for vector in format.vectors() {
            // Decoded values are a few times larger than their encoding, and vectors grow by doubling.
            let bound = vector.bytes.len() * 16 + 256;
            for at in 0..vector.bytes.len().min(1024).saturating_sub(3) {
                for declared in [u32::MAX, 1 << 31, 1 << 28] {
                    let mut changed = vector.bytes.clone();
                    changed[at..at + 4].copy_from_slice(&declared.to_le_bytes());
                    for fix_crcs in [false, true] {
                        if fix_crcs {
                            (format.fix_crcs)(&mut changed);
                        }
                        let (_, largest) =
                            measure(|| drop(std::hint::black_box((format.reencode)(&changed))));
                        assert!(
                            largest <= bound,
                            "{} [{}] at {at}: {largest} bytes",
                            format.file,
                            vector.name
                        );
                    }
                }
            }
        }
    }
}

#[test]
fn decoding_records_does_not_allocate() {
    // An Ownership record is rare, and checking it builds its tables.
    for vector in golden::load("record")
        .into_iter()
        .filter(|vector| !vector.name.starts_with("ownership"))
    {
        let (requests, _) = measure(|| {
            let raw = RawRecord::parse(&vector.bytes).unwrap();
            std::hint::black_box(walk(raw.decode().unwrap()));
        });
        assert_eq!(requests, 0, "[{}]", vector.name);
        // Rejecting a record does not allocate either.
        let mut changed = vector.bytes.clone();
        changed.push(0);
        fix_record_crc(&mut changed);
        let (requests, _) = measure(|| assert!(RawRecord::parse(&changed).unwrap().decode().is_err()));
        assert_eq!(requests, 0, "[{}] with a byte more", vector.name);
    }
}

/// Touches every part of a record, as `apply` does.
fn walk(record: Record<'_>) -> usize {
    match record {
        Record::HashPut { fields, .. } => fields
            .iter()
            .map(|(field, value)| field.len() + value.len())
            .sum(),
        Record::Transaction { records } => records.iter().map(|(_, part)| walk(part)).sum(),
        Record::IdempotencyPut { record, .. } => record.result.len(),
        _ => 0,
    }
}

#[test]
fn idem_transitions_do_not_allocate() {
    for name in ["pending", "held", "completed", "completed-empty"] {
        let stored = golden::bytes("idem-record", name);
        let (requests, _) = measure(|| {
            let record = IdemRecord::decode_stored(&stored).unwrap();
            let IdemRecord {
                fingerprint,
                owner,
                result,
                ..
            } = record;
            let live = Some(record);
            let found = begin(live, fingerprint);
            assert!(matches!(found, Begin::Pending | Begin::Completed { .. }));
            assert_eq!(begin(live, b"another"), Begin::Conflict);
            std::hint::black_box((
                complete(live, fingerprint, owner, result),
                abort(live, fingerprint, b"other"),
            ));
        });
        assert_eq!(requests, 0, "[{name}]");
    }
}

#[test]
fn encoding_into_a_buffer_with_capacity_does_not_allocate() {
    let record = IdemRecord {
        state: IdemState::Completed,
        fingerprint: b"f",
        owner: b"o",
        result: b"result",
        label: Label::NONE,
    };
    let transition = Record::IdempotencyPut {
        key: b"order:1",
        deadline: Deadline::at(9),
        record,
        is_merged: false,
    };
    let pairs: [Pair<'_>; 2] = [(b"a", b"1"), (b"b", b"2")];
    let packed = PackedHash::pack(pairs).unwrap();
    let hash = Record::HashPut {
        key: b"h",
        deadline: Deadline::NONE,
        fields: PackedHash::decode(&packed).unwrap(),
    };
    let mut buffer = Vec::with_capacity(4096);
    let (requests, _) = measure(|| {
        for record in [&transition, &hash, &Record::Clock] {
            record.encode(Lsn::ZERO, UnixMs::ZERO, 0, &mut buffer);
        }
    });
    assert_eq!(requests, 0);
}

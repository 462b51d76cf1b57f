//! Tests that count allocations. The default `realloc` calls `alloc`, so growth counts too.

// A global allocator requires `unsafe`. This one counts and delegates to the system allocator.
#![allow(unsafe_code)]

mod accounting;
mod keyspace;
mod probes;
mod results;

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

thread_local! {
    // Thread-local because tests run in parallel. A const `Cell` does not allocate on first use.
    static HELD: Cell<i64> = const { Cell::new(0) };
    static ALLOCATIONS: Cell<u64> = const { Cell::new(0) };
}

struct Counting;

/// Rounds a request up like an allocator with four size classes per doubling.
fn held(bytes: usize) -> i64 {
    let bytes = match bytes {
        0..=128 => bytes.next_multiple_of(16),
        129..=0x1_0000 => bytes.next_multiple_of((1 << (bytes - 1).ilog2()) / 4),
        _ => bytes.next_multiple_of(4096),
    };
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        HELD.set(HELD.get() + held(layout.size()));
        // SAFETY: the caller guarantees that `layout` is valid.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        HELD.set(HELD.get() - held(layout.size()));
        // SAFETY: `pointer` came from `System.alloc` above with this layout.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

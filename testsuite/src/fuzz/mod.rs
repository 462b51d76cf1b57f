//! Fuzz targets and their seeds.
//!
//! A target is a function that takes arbitrary bytes and panics when an invariant fails. The libFuzzer programs in
//! `testsuite/fuzz/` call these functions (see `testsuite/fuzz/README.md`). The `fuzz_corpus` tests run them on stable Rust with the inputs
//! of [`corpus`].
//!
//! # Invariants
//!
//! * A target is deterministic: it uses no clock, randomness or state from earlier inputs.
//! * A target checks results as well as the absence of panics. Examples are canonical encodings, and equal results for
//!   any split of the input.
//! * The input length bounds the work, so a fuzzer timeout always means an endless loop.

mod bytes;
mod command;
pub mod corpus;
mod glob;
mod mutate;
mod peer_port;
mod resp_command;
mod wal_records;

pub use command::command;
pub use glob::glob;
pub use mutate::mutate;
pub use peer_port::peer_port;
pub use resp_command::resp_command;
pub use wal_records::wal_records;

/// A target with its name.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// The name of the program in `testsuite/fuzz/` and of the folder of its corpus.
    pub name: &'static str,
    /// The function under test.
    pub run: fn(&[u8]),
    /// The maximum useful input length. Longer inputs add time but no coverage.
    pub bytes_max: usize,
}

/// All targets.
pub const TARGETS: [Target; 5] = [
    Target {
        name: "resp_command",
        run: resp_command,
        bytes_max: 4096,
    },
    Target {
        name: "wal_records",
        run: wal_records,
        bytes_max: 4096,
    },
    Target {
        name: "command",
        run: command,
        bytes_max: 2048,
    },
    Target {
        name: "glob",
        run: glob,
        bytes_max: 256,
    },
    Target {
        name: "peer_port",
        run: peer_port,
        bytes_max: 512,
    },
];

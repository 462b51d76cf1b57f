//! The ways in which a set-up departs from its system's usual configuration.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use idem_harness::certificates::{Authority, Identity};
use idem_harness::process::program::try_run;

/// With the sync of a local SSD, this makes about 1 ms, as on a cloud volume.
pub(crate) const SYNC_DELAY: Duration = Duration::from_micros(800);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Variant {
    Plain,
    /// Only idemd has this variant.
    TwoShards,
    /// The server takes no snapshot, and keeps all results in memory. Only idemd and Redis have this variant.
    NoSnapshots,
    /// Each sync of the primary takes [`SYNC_DELAY`] longer.
    SlowSyncs,
    /// Clients must use TLS and log in.
    Tls,
}

impl Variant {
    /// The primary's environment variables. A library that they name is built in `dir`.
    pub(super) fn environment(self, dir: &Path) -> Option<(&'static str, String)> {
        (self == Variant::SlowSyncs).then(|| {
            let (source, library) = (dir.join("slow_syncs.c"), dir.join("slow_syncs.so"));
            fs::write(&source, include_str!("slow_syncs.c")).expect("the directory is writable");
            let mut compiler = Command::new("cc");
            compiler.args([
                "-shared",
                "-fPIC",
                &format!("-DDELAY_NS={}", SYNC_DELAY.as_nanos()),
                "-o",
            ]);
            try_run(compiler.arg(&library).arg(&source)).unwrap_or_else(|reason| panic!("{reason}"));
            ("LD_PRELOAD", library.display().to_string())
        })
    }

    /// The primary's certificate, which is written to `dir`. The generator trusts its CA.
    pub(super) fn identity(self, dir: &Path) -> Option<Identity> {
        (self == Variant::Tls).then(|| Authority::new(dir, "ca").issue("server"))
    }
}

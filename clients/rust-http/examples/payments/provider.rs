//! A simulated payment provider. Its ledger is a file, so it outlives a killed worker, and workers can share it.
//!
//! Each call to [`Provider::charge`] appends `key id amount`. The first line of a key is its charge, so the provider
//! deduplicates by key. A paused worker that resumes after its operation ran again therefore charges nothing.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};

use clap::ValueEnum;

/// The point at which a charge hangs, so that you can kill the worker there.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Hang {
    BeforeCharge,
    AfterCharge,
}

#[derive(Clone)]
pub(crate) struct Provider {
    ledger: PathBuf,
    hang: Option<Hang>,
}

impl Provider {
    pub(crate) fn open(ledger: &Path, hang: Option<Hang>) -> io::Result<Provider> {
        File::options().create(true).append(true).open(ledger)?;
        let ledger = ledger.to_owned();
        Ok(Provider { ledger, hang })
    }

    /// Charges the card. Returns `id`, or the id of an earlier charge with this key.
    pub(crate) async fn charge(&self, key: &str, id: &str, amount: u64) -> io::Result<String> {
        self.hang_at(Hang::BeforeCharge).await;
        // One write per line keeps the lines of concurrent workers apart.
        let line = format!("{key} {id} {amount}\n");
        File::options()
            .append(true)
            .open(&self.ledger)?
            .write_all(line.as_bytes())?;
        self.hang_at(Hang::AfterCharge).await;
        self.find(key)?
            .ok_or_else(|| io::Error::other("the ledger lost the charge"))
    }

    /// The id of the charge with this key, if there is one.
    pub(crate) fn find(&self, key: &str) -> io::Result<Option<String>> {
        for line in BufReader::new(File::open(&self.ledger)?).lines() {
            let line = line?;
            let mut fields = line.split(' ');
            if fields.next() == Some(key) {
                return Ok(fields.next().map(str::to_owned));
            }
        }
        Ok(None)
    }

    async fn hang_at(&self, point: Hang) {
        if self.hang == Some(point) {
            std::future::pending().await
        }
    }
}

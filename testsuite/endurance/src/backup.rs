//! The backup of `docs/guides/backup.md`, with a retention in place of the day between its copies.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use idem_harness::process::{Daemon, binaries};
use idem_harness::wait::wait_until;
use idem_harness::walctl;
use rustix::process::Signal;

/// Each check stops the backup, so it needs time to catch up between two of them.
const CHECK_PAUSE: Duration = Duration::from_millis(200);

pub(crate) struct Backup {
    pub(crate) process: Daemon,
    /// Holds all copies.
    pub(crate) folder: PathBuf,
    /// The first failed check. The run continues, so that the model can tell what the clients have seen of it.
    pub(crate) damage: Option<String>,
}

impl Backup {
    pub(crate) fn start(nodes: &[SocketAddr], folder: &Path, renew_after: Duration) -> Backup {
        let nodes = Vec::from_iter(nodes.iter().map(SocketAddr::to_string));
        let mut fetch = Command::new(binaries::walctl());
        fetch
            .args(["fetch", &nodes.join(",")])
            .args(["--renew-after", &format!("{}ms", renew_after.as_millis())])
            .arg("--into")
            .arg(folder.join("current"));
        let process = Daemon::start(&mut fetch);
        process.logged("following");
        Backup {
            process,
            folder: folder.to_owned(),
            damage: None,
        }
    }

    pub(crate) fn current(&self) -> PathBuf {
        self.folder.join("current")
    }

    pub(crate) fn resume(&self) {
        self.process.signal(Signal::CONT);
    }

    /// The copies that have replaced an older one.
    pub(crate) fn renewals(&self) -> usize {
        self.process.stderr().matches("made a fresh copy").count()
    }

    /// Waits until the current copy has the log up to `lsn`, or until the guide's check has found damage.
    pub(crate) fn verify(&mut self, lsn: u64) {
        wait_until(&format!("the backup has lsn {lsn}"), || {
            let output = self.pause_and_check();
            self.resume();
            if output.code != 0 {
                let first = output
                    .lines
                    .first()
                    .map_or(output.stderr, |finding| finding.to_string());
                let text = format!(
                    "`walctl verify` exits with {} for the backup: {first}",
                    output.code
                );
                self.damage.get_or_insert(text);
                return true;
            }
            output.last()["end_lsn"].as_u64() >= Some(lsn)
        });
    }

    /// Pauses the backup, and returns the end of its current copy.
    pub(crate) fn pause_at_end(&self) -> u64 {
        let end = self.pause_and_check().last()["end_lsn"].as_u64();
        end.expect("an intact log has an end")
    }

    /// The backup stays paused, so that no renewal renames the copy while walctl reads it.
    fn pause_and_check(&self) -> walctl::Output {
        wait_until("the backup is not between the two renames of a renewal", || {
            self.resume();
            sleep(CHECK_PAUSE);
            self.process.pause();
            self.current().exists()
        });
        walctl::run("verify", self.current(), &["--max-age", "5m"])
    }
}

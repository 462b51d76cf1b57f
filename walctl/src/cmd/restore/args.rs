//! The flags and the help text.

use std::path::{Path, PathBuf};

use idem_wal::recovery::advice::shell_quote;

use crate::read::source::is_url;
use crate::read::state::{Point, Target};
use crate::write::destination::argument;
use crate::write::new_directory::Request;

/// The backup that a restore from a URL downloads, inside the new directory.
pub(super) const DOWNLOAD_NAME: &str = "download";

const HELP: &str = "\
DIR gets the last state of BACKUP, or the exact state at --to-time or --to-lsn. Restore takes the newest copy of the \
backup that reaches back to that point. A data directory can be the source too, even while its server runs. It reaches back \
to the end of its older snapshot.

A URL is that of walctl fetch --upload, or of one cluster id's folder in it; restore never chooses between folders, or between two \
histories after a forced failover. It downloads \
one copy into DIR, and checks every object. A missing object gives exit code 5, and a damaged one 4. --dry-run only names the copy.

From a damaged source, restore applies every record up to the first damage, and every readable IDEM record after it. It needs \
the log from lsn 0, or a snapshot with its log. Without either, it exits with 5 and names the missing range.

The preview reports two kinds of loss. Lost ranges are missing or unreadable (lost_ranges). Records left behind \
are readable but not applied (dropped_records). A loss needs confirmation, or --yes when there is no terminal.

Restore copies and checks each result file. The results of a damaged file come from the log, if the source still has that \
part. Otherwise the key stays, and gets IOERR (lost_results). That needs no confirmation, because the \
operation cannot run again. A file whose keys are missing too is a loss that needs confirmation (lost_files).

No server starts on DIR until restore has ended. After an interruption, repeat the command: it keeps the finished copies. \
Run as root, restore gives the files to the owner of DIR. A new DIR gets the owner and the mode of a source directory.

DIR has a new node id, a new cluster id and a higher epoch. It is a new deployment, except with --same-deployment and for a \
shard. The output ends with the next steps.

Examples:
  walctl restore /var/backups/idemd/payments --into /var/lib/idemd
  walctl restore /var/backups/idemd/payments --into /srv/new --to-time 2026-01-31T14:05:00+01:00
  walctl restore s3://idemd-copies/payments --into /var/lib/idemd";

#[derive(Debug, Default, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// A backup of walctl fetch, its folder, its URL, or a data directory. It is never changed.
    pub(super) backup: PathBuf,
    /// The new data directory. It must not exist, or be an empty directory or mount point.
    #[arg(long, value_name = "DIR")]
    pub(super) into: PathBuf,
    #[command(flatten)]
    pub(super) point: Point,
    /// Keep the deployment id. Use this only when the old servers are permanently gone.
    #[arg(long)]
    same_deployment: bool,
    /// Make hard links to the result files instead of reading and copying them. Both directories then share the owner
    /// and any damage of these files.
    #[arg(long)]
    pub(super) link: bool,
    /// Read and check every result file before the preview, and report the digest of all keys.
    #[arg(long)]
    verify: bool,
    /// Print the preview and write nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Accept the reported loss without asking.
    #[arg(long)]
    pub(super) yes: bool,
}

impl Args {
    /// The other flags are off.
    pub(crate) fn new(backup: &Path, into: &Path, point: Point, yes: bool) -> Args {
        Args {
            backup: backup.to_owned(),
            into: into.to_owned(),
            point,
            yes,
            ..Args::default()
        }
    }

    pub(super) fn url(&self) -> Option<&str> {
        self.backup.to_str().filter(|_| is_url(&self.backup))
    }

    /// Whether the result files are linked. A download belongs to this restore alone.
    pub(super) fn links(&self) -> bool {
        self.link || self.url().is_some() || self.is_salvage()
    }

    /// Whether every result file is read first. A download that has failed can have left any bytes in them.
    pub(super) fn verifies(&self) -> bool {
        self.verify || self.is_salvage()
    }

    /// Whether the source is what a restore from a URL has left in the new directory.
    pub(super) fn is_salvage(&self) -> bool {
        self.backup == self.into.join(DOWNLOAD_NAME)
    }

    pub(super) fn request(&self) -> Request {
        Request {
            target: self.point.target().unwrap_or(Target::Repair),
            same_deployment: self.same_deployment,
            verify: self.verifies(),
            sync_replicas: 0,
        }
    }

    /// The command that repeats this run.
    pub(super) fn command(&self) -> String {
        let backup = match self.url() {
            Some(_) => shell_quote(&self.backup),
            None => argument(&self.backup),
        };
        self.command_from(&backup)
    }

    /// The same restore from another source, which is quoted for a shell.
    pub(super) fn command_from(&self, backup: &str) -> String {
        let mut command = format!("walctl restore {backup} --into {}", argument(&self.into));
        match self.point.target() {
            Some(Target::Lsn(lsn)) => command += &format!(" --to-lsn {lsn}"),
            Some(time @ Target::Time(_)) => command += &format!(" --to-time {time}"),
            _ => {}
        }
        let flags = [
            (" --same-deployment", self.same_deployment),
            (" --link", self.link),
            (" --verify", self.verify),
            (" --yes", self.yes),
        ];
        command.extend(flags.iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| *flag));
        command
    }
}

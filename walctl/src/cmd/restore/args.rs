//! The flags and the help text.

use std::path::PathBuf;

use crate::state::Point;

const HELP: &str = "\
With --to-time or --to-lsn, NEW gets the exact state at that point. A data directory reaches back to the end of its \
older snapshot, or to lsn 0 while it has all segments. A backup of walctl fetch reaches further back.

Without a point, restore recovers as much as possible. DIR may be damaged, incomplete or without a control file. \
Restore applies every record up to the first damage, and every readable IDEM record after it. It needs the log from \
lsn 0, or a snapshot with its log. Without either, it exits with 5 and names the missing range.

Restore first reports two kinds of loss. Lost ranges are missing or unreadable (lost_ranges). Records left behind \
are readable but not applied (dropped_records). A loss needs confirmation, or --yes when there is no terminal.

Within one mount, NEW gets hard links to the result files and the index of DIR, so the time and the space depend only on \
the log after the snapshot. Restore does not read the snapshot's files, and keys then includes their expired records. If such a \
file is damaged, the server answers IOERR until it has an intact copy, or refuses to start if the keys are unreadable too. \
--verify reads all files first.

On another mount, restore copies and checks each file. After an interruption, repeat the command: it keeps the finished \
copies in NEW.restore-tmp.

If restore finds a damaged or missing file, its results come from the log, if DIR still has that \
part. Otherwise the key stays, and gets IOERR (lost_results). A lost result needs no confirmation, because the \
operation cannot run again. A file whose keys are missing too is a loss that needs confirmation (lost_files).

DIR is never changed. NEW appears only when it is complete. It gets the owner and mode of DIR, a new node id, a new \
cluster id and a higher epoch. A restored shard owns no slot until idemctl shards adopt.

The report names the deployment that NEW will serve. It is a new one, except with --same-cluster and for a shard. Running \
clients refuse a new deployment: restart them, and change a configured deployment id.

Examples:
  walctl restore /var/lib/idemd --into /var/lib/idemd.restored
  walctl restore /mnt/backup/idemd --into /srv/new --to-time 2026-01-31T14:05:00+01:00";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// A data directory or backup.
    pub(super) dir: PathBuf,
    /// The new data directory. It must not exist, or be empty.
    #[arg(long, value_name = "NEW")]
    pub(super) into: PathBuf,
    #[command(flatten)]
    pub(super) point: Point,
    /// Keep the cluster id. Use this only when the old cluster is permanently gone.
    #[arg(long)]
    pub(super) same_cluster: bool,
    /// Read and check every result file, and report the digest of all keys.
    #[arg(long)]
    pub(super) verify: bool,
    /// Print the report and write nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Accept the reported loss without asking.
    #[arg(long)]
    pub(super) yes: bool,
}

//! The flags and the help text.

use std::path::PathBuf;

use crate::write::destination::argument;

const HELP: &str = "\
Repair first tries without loss. It writes each damaged segment and result file again, from the readable records of DIR \
and from SOURCE, which may lag behind DIR. The server then keeps its deployment id, and its clients and its backup continue.

After a crash, no file proves where a truncated or overwritten log ended. Repair then takes every later record that SOURCE has. If the \
log reaches all that is known to be durable, repair asks, and the log continues with its deployment id and a new horizon.

If damage remains, or SOURCE shows that DIR is an old copy, repair previews the loss and asks. It then begins a new log with every record before the damage, and every \
readable IDEM record after it. That is a new deployment, and the output names the next steps. A node of a working cluster \
needs only an empty directory, so a cluster node or a replica gets a new log only with --new-cluster.

The result files stay in place, so the time and the space depend only on the log. Repair reads them all only with --verify, or \
if it finds no other damage. The replaced files go to diverged/repair-DATE, where the server later removes the result files. Run as root, repair gives the new files to the \
owner of DIR. No server starts on a directory whose repair was interrupted; repeat the command.

Exit codes:
  1  DIR is in use, the disk is full, or a loss was not confirmed
  4  the server can start, but some results have no intact copy
  5  the start of the log is missing; use walctl restore
  6  SOURCE belongs to another cluster, or DIR to another version

Examples:
  walctl repair /var/lib/idemd --from /var/backups/idemd/payments
  walctl repair /var/lib/idemd --from /mnt/replica
  walctl repair /var/lib/idemd --new-cluster";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// The data directory of a stopped server.
    pub(super) dir: PathBuf,
    /// A backup, its folder, or the directory of a replica or another node. It is never changed.
    #[arg(long, value_name = "SOURCE")]
    pub(super) from: Option<PathBuf>,
    /// Begin a new cluster with this directory, even if it is intact. The other nodes must never return with their data.
    #[arg(long)]
    pub(super) new_cluster: bool,
    /// Read and check every result file.
    #[arg(long)]
    pub(super) verify: bool,
    /// Print the preview and write nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Accept the reported loss without asking.
    #[arg(long)]
    pub(super) yes: bool,
}

impl Args {
    /// The command that repeats this run.
    pub(super) fn command(&self) -> String {
        let mut command = format!("walctl repair {}", argument(&self.dir));
        if let Some(backup) = &self.from {
            command += &format!(" --from {}", argument(backup));
        }
        let flags = [
            (" --new-cluster", self.new_cluster),
            (" --verify", self.verify),
            (" --yes", self.yes),
        ];
        command.extend(flags.iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| *flag));
        command
    }
}

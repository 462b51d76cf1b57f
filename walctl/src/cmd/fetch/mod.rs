//! `walctl fetch`: streams a primary's log into a directory, with the code that replicas use.
//!
//! The link acknowledges only synced records. The primary derives the age of its backup from those acks.

mod backup;
mod late_check;
mod new_log;
mod nodes;
mod renewal;
mod status;
mod uploads;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::ArgPredicate;
use idem_cli::ConnectArgs;
use idem_cli::manual::CONNECTION;
use idem_protocol::Lsn;
use idem_protocol::repl::Hello;
use idem_replica::{Address, LinkError};
use idem_transport::Dialer;

use self::backup::{Backup, copy_into, copy_params, damaged_log};
use self::new_log::{Decision, LogName};
use self::nodes::Nodes;
use self::renewal::{Damage, Renewal};
use self::status::Status;
use self::uploads::{UploadArgs, Uploads};
use crate::cmd::login::WatchedLogin;
use crate::terminal::exit::{Context, Error, Exit, Result};
use crate::terminal::output::{Output, note, object};
use crate::terminal::parse;
use crate::terminal::progress;
use crate::write::output_guard;

const HELP: &str = "\
The first run copies the newest snapshot, its result files and the log after it. A later run resumes at the end of DIR. \
Without --until-lsn, walctl runs until it is killed. It follows each failover, and waits while the nodes are down. A cluster sends it \
only acknowledged records. Any other primary sends each record that it has synced, also one whose reply still waits for a replica. Its user needs +idemrepl. The primary does not count it as a replica, and shows backup_age_ms in INFO.

Every walctl command reads DIR. idemd refuses to start in it; use walctl restore.

With --renew-after, walctl makes a new full copy in DIR.new while DIR still follows the primary. The copy \
shares the intact result files of DIR as hard links. walctl then renames DIR to \
DIR.previous, and removes the older DIR.previous. It does the same when DIR has fallen behind the primary's retained log, \
but then follows the primary again before it checks the shared files. Without that option, DIR only grows.

After a restore, a repair, a forced failover or a promotion, DIR may be the only copy of some records. If the new log has left \
that of DIR by such an event, walctl renames DIR to DIR.until-TIME for walctl merge, and begins a new backup. Any other log may be a wrong or an \
old volume, so walctl exits, and prints the --new-log that names it. The flag never moves a backup of the log that it names, so it can stay.

With --upload, walctl also sends the new parts of DIR to a folder named after the cluster id, and marks each copy complete \
last. A failed upload is retried, and never stops the backup. With --until-lsn, walctl uploads once, at the end. The endpoint and \
the credentials come from the environment: AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL, \
GOOGLE_* or AZURE_*, or the machine's role. walctl needs to list, read, write and delete objects.

Exit codes:
  1  the login, TLS or a write fails; without --upload and --metrics-port, also if no node answers at the start
  6  the nodes belong to another cluster
  7  the primary is missing records of DIR, or no longer has the log that follows them

Examples:
  walctl fetch 10.0.0.1:6379,10.0.0.2:6379,10.0.0.3:6379 --into /backup/idemd --upload s3://idemd-copies/payments
  walctl fetch idem-1:6380 --into /backup/idemd --user replica --password-file replica.pass \\
      --tls --cacert ca.crt --cert backup.crt --key backup.key";

/// A link can fail right after its handshake, again and again.
const RECONNECT_AFTER: Duration = Duration::from_millis(100);

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// All nodes of one server, pair, cluster or shard, as HOST:PORT with commas.
    #[arg(required = true, value_delimiter = ',')]
    addr: Vec<Address>,
    /// A new directory, or the directory of an earlier fetch.
    #[arg(long, value_name = "DIR")]
    into: PathBuf,
    /// Exit when DIR has reached this lsn. A first copy always includes the whole snapshot.
    #[arg(long, value_name = "LSN", value_parser = parse::lsn)]
    until_lsn: Option<Lsn>,
    /// Replace DIR with a new full copy at this interval, such as 1d. The old copy stays for one more interval.
    /// The default with --upload is 1d, because copies expire only together with their DIR.
    #[arg(long, value_name = "DURATION", value_parser = parse::duration_ms, conflicts_with = "until_lsn")]
    #[arg(default_value_ifs([("until_lsn", ArgPredicate::IsPresent, None), ("upload", ArgPredicate::IsPresent, Some("1d"))]))]
    renew_after: Option<u64>,
    /// If the primary has this log and DIR has another, keep DIR under a dated name, and begin a new backup. The last one counts.
    #[arg(long, value_name = "CLUSTER_ID", overrides_with = "new_log")]
    new_log: Option<LogName>,
    #[command(flatten)]
    upload: UploadArgs,
    /// Serve /metrics, /healthz and /readyz on this port of 127.0.0.1, or of the given address. `[::]` means all addresses of IPv4 and IPv6.
    #[arg(long, value_name = "[IP:]PORT", value_parser = parse::listen_address)]
    metrics_port: Option<SocketAddr>,
    #[command(flatten, next_help_heading = CONNECTION)]
    connect: ConnectArgs,
}

impl Args {
    /// Uploads and probes need the process also while the nodes are down, or have not started yet.
    fn nodes(&self, dialer: &Dialer) -> Nodes<'_> {
        let has_other_work = self.upload.is_set() || self.metrics_port.is_some();
        Nodes::new(&self.addr, dialer, has_other_work && self.until_lsn.is_none())
    }
}

/// The reason why [`follow`] has returned.
enum Outcome {
    /// The backup ends here, at or beyond `--until-lsn`.
    Reached(Lsn),
    /// The backup is closed, and cannot resume. The primary may have another log.
    Stuck { log: Box<Hello>, error: Error },
}

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    let path = output_guard::check_outside_data_directories(&args.into)?;
    let mut uploader = args.upload.uploader()?;
    let login = WatchedLogin::begin(&args.connect)?;
    let dialer = login.dialer.clone();
    // The reads of other threads would show a bar that never ends.
    progress::finish();
    let mut uploads = None;
    if args.until_lsn.is_none()
        && let Some(uploader) = uploader.take()
    {
        uploads = Some(Uploads::begin(&args.upload, uploader, &path));
    }
    if let Some(address) = args.metrics_port {
        Status { login, uploads }.serve(address)?;
    }
    let mut nodes = args.nodes(&dialer);
    let end = loop {
        match follow(args, &mut nodes, &path)? {
            Outcome::Reached(end) => break end,
            Outcome::Stuck { log, error } => give_way_to_new_log(args, &mut nodes, &path, &log, error)?,
        }
    };
    if let Some(mut uploader) = uploader {
        uploader.upload(&path)?;
    }
    let dir = args.into.display();
    if let Some(until) = args.until_lsn.filter(|until| end > *until) {
        note!(
            "{dir} includes changes after lsn {until}: a snapshot, a record or an earlier fetch extends beyond it"
        );
    }
    // On a terminal, the result follows the messages.
    idem_stderr::flush();
    out.json_or_text(
        &object! { lsn: end.get() },
        format_args!("{dir} ends at lsn {end}"),
    )?;
    Ok(Exit::Clean)
}

fn follow(args: &Args, nodes: &mut Nodes<'_>, path: &Path) -> Result<Outcome> {
    let dir = args.into.display();
    let until = args.until_lsn.unwrap_or(Lsn::MAX);
    let mut renewal = args
        .renew_after
        .map(|interval_ms| Renewal::new(path, interval_ms))
        .transpose()?;
    let mut backup = match Backup::open(path, || make_first_copy(nodes, path, until)) {
        Ok(backup) => backup,
        Err(error) => {
            return match damaged_log(path, &error).filter(|_| args.new_log.is_some()) {
                Some(log) => Ok(Outcome::Stuck {
                    log: Box::new(log),
                    error,
                }),
                None => Err(error),
            };
        }
    };
    while backup.end() < until {
        let link = match nodes.find(&backup.hello()) {
            Err(error) if matches!(error.exit(), Exit::Foreign | Exit::Differs) => {
                let log = Box::new(backup.hello());
                backup.close()?;
                if let Some(renewal) = renewal {
                    renewal.end();
                }
                return Ok(Outcome::Stuck { log, error });
            }
            found => found?,
        };
        match (link.needs_copy.clone(), &mut renewal) {
            (Some(reason), None) => {
                backup.close()?;
                let message = format!(
                    "cannot resume {dir}: {reason}; fetch into a new directory, or pass --renew-after"
                );
                return Err(Error::Failed(Exit::Differs, message));
            }
            (Some(reason), Some(renewal)) => {
                note!("cannot resume {dir}: {reason}");
                backup = renewal.catch_up(backup, link, nodes)?;
            }
            (None, Some(renewal)) => {
                backup.follow(link, until, |link| renewal.poll(link))?;
                if renewal.has_ended() {
                    match renewal.finish(&backup, nodes, Damage::Refuse) {
                        Ok(new) => backup = renewal.replace(backup, new)?,
                        Err(error) => {
                            note!("cannot replace {dir} with a fresh copy, so it keeps growing: {error}")
                        }
                    }
                }
            }
            (None, None) => backup.follow(link, until, |_| false)?,
        }
        if backup.end() < until {
            std::thread::sleep(RECONNECT_AFTER);
        }
    }
    let end = backup.end();
    backup.close()?;
    Ok(Outcome::Reached(end))
}

fn make_first_copy(nodes: &mut Nodes<'_>, path: &Path, until: Lsn) -> Result<()> {
    loop {
        let params = copy_params(&nodes.find_source()?, until);
        let primary = params.primary.clone();
        match copy_into(path, params) {
            Err(error @ (LinkError::Network(_) | LinkError::Redirected { .. })) => {
                note!("{primary}: {error}; repeating the first copy")
            }
            result => return result.context(primary),
        }
        std::thread::sleep(RECONNECT_AFTER);
    }
}

/// Moves the backup away if [`new_log`] allows that. Otherwise fails with the next step.
fn give_way_to_new_log(
    args: &Args,
    nodes: &mut Nodes<'_>,
    path: &Path,
    backup: &Hello,
    error: Error,
) -> Result<()> {
    nodes.forget_cluster();
    // An empty node has a provisional cluster id, so only a working primary can name the new log.
    let link = nodes.find_source()?;
    let address = link.primary.clone();
    let primary = link.receiver.primary().clone();
    drop(link);
    let dir = args.into.display();
    let message = match new_log::decide(args.new_log, backup, &primary) {
        Decision::BeginNewBackup => {
            let aside = new_log::put_backup_aside(path, backup)?;
            note!(
                "the old backup is now {0}, and a new one begins. If {address} is missing records of the old one, run \
                 `walctl merge {0} --to {address}`",
                aside.display()
            );
            return Ok(());
        }
        Decision::NeedsFlag(name) => format!(
            "{address} has another history than {dir}, which may be the only copy of some records. Check the address, \
             and that the server has its right volume. A server on an old copy of its directory has lost operations, so \
             `walctl merge {dir}` into it. If its log is the wanted one, keep this backup and begin a new one with the flag: \
             --new-log {name}"
        ),
        Decision::PrimaryIsBehind => format!(
            "{address} is missing the newest records of {dir}, and may be a primary that was replaced. Keep this backup, and \
             check the address. If it is right, restart that server; walctl fetch then prints the flag for a new backup"
        ),
        Decision::SameLog => return Err(error),
    };
    Err(Error::Failed(error.exit(), message))
}

//! `walctl bootstrap`: a restore, or the beginning of a first log, that may run before every start of every node, as an init
//! container does.
//!
//! A node whose volume is lost looks like the first node of a restore. If it restored an old backup, it would stop its
//! cluster's healing, and a single server would forget all operations since. Nodes that have all lost their volumes look like a
//! new deployment, whose empty log would run every retry again. The command therefore creates a log only if
//!
//! 1. this node is the first of its cluster, because only one node may bring data,
//! 2. its directory has no log,
//! 3. the operator has asked for it today, and
//! 4. every other node says that it has neither data nor a cluster.
//!
//! A silent node may have a cluster, so the command waits for it. That costs nothing, because a new cluster needs all nodes.
//! In all other cases, the command succeeds without a change. The server then joins its cluster or waits.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;

use idem_replica::Address;
use idem_wal::recovery::is_unused;
use idem_wal::recovery::unfinished::{Journal, Step};
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;

use super::{init, restore};
use crate::bucket;
use crate::read::source::Source;
use crate::read::state::Point;
use crate::read::verdict;
use crate::terminal::exit::{Context, Error, Exit, Result};
use crate::terminal::output::{Output, note};

const HELP: &str = "\
The Helm chart runs this command before each start of each node. It restores a backup or begins a first log, but only on the first \
node, in an empty directory, on the given UTC date, and once all other nodes report on /readyz that they have neither data nor a \
cluster. Otherwise it exits with 0, and changes nothing. It finishes an interrupted restore on any date.

Example:
  walctl bootstrap s3://idemd-copies/payments --into /data --date 2026-01-31 \\
      --nodes idem-0:9121,idem-1:9121,idem-2:9121 --node idem-0:9121";

/// The source that stands for a first log.
const FIRST_LOG: &str = "new";

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const RESPONSE_BYTES_MAX: u64 = 4096;
/// The reasons of `/readyz` that an empty node without a cluster never gives.
const IN_USE_WORDS: [&str; 6] = [
    "founding",
    "electing",
    "noreplicas",
    "syncing",
    "conflict",
    "removed",
];

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// The source, as for walctl restore. `new` begins a first log instead, and `new:URL` does so only if that URL has no copy.
    /// Without a source, the command waits until another one has restored DIR.
    backup: Option<PathBuf>,
    /// The node's data directory.
    #[arg(long, value_name = "DIR")]
    into: PathBuf,
    /// Create a log only on this UTC date.
    #[arg(long, value_name = "YYYY-MM-DD")]
    date: Date,
    /// The metrics ports of all nodes, as HOST:PORT with commas.
    #[arg(long, required = true, value_delimiter = ',')]
    nodes: Vec<Address>,
    /// This node's entry of --nodes.
    #[arg(long, value_name = "HOST:PORT")]
    node: Address,
    #[command(flatten)]
    point: Point,
    /// Accept the reported loss.
    #[arg(long)]
    yes: bool,
}

enum Decision {
    Create,
    FinishRestore,
    Skip(String),
    Wait(String),
}

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    if !args.nodes.contains(&args.node) {
        return Err(Error::wrong_flag(format!("--nodes does not list {}", args.node)));
    }
    let mut noted = BTreeSet::new();
    loop {
        let reason = match (decide(args)?, &args.backup) {
            (Decision::Create, Some(source)) if let Some(upload) = first_log(source) => {
                upload.map_or(Ok(()), bucket::check_has_no_copy)?;
                return init::run(
                    &init::Args {
                        replicaof: None,
                        dir: args.into.clone(),
                    },
                    out,
                );
            }
            (Decision::FinishRestore, Some(source)) if first_log(source).is_some() => {
                return Err(Error::failed(format!(
                    "{} has an unfinished restore; name its source again, and this command finishes it",
                    args.into.display()
                )));
            }
            (Decision::Create | Decision::FinishRestore, Some(backup)) => {
                let restore = restore::Args::new(backup, &args.into, args.point.clone(), args.yes);
                return restore::run(&restore, out);
            }
            (Decision::Create | Decision::FinishRestore, None) => {
                format!("another walctl has not restored {} yet", args.into.display())
            }
            (Decision::Wait(reason), _) => reason,
            (Decision::Skip(reason), _) => {
                note!("not creating a log, because {reason}");
                return Ok(Exit::Clean);
            }
        };
        if noted.insert(reason.clone()) {
            note!("waiting, because {reason}");
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// `None` for a backup. For a first log, the URL that must have no copy, if the source names one.
fn first_log(source: &Path) -> Option<Option<&str>> {
    match source.to_str()?.strip_prefix(FIRST_LOG)? {
        "" => Some(None),
        rest => rest.strip_prefix(':').map(Some),
    }
}

fn decide(args: &Args) -> Result<Decision> {
    let (first, others) = args.nodes.split_first().expect("--nodes is required");
    if args.node != *first {
        return Ok(Decision::Skip(format!("this node copies its data from {first}")));
    }
    match contents(&args.into)? {
        Contents::UnfinishedRestore => return Ok(Decision::FinishRestore),
        Contents::Log => return Ok(Decision::Skip(format!("{} has a log", args.into.display()))),
        Contents::Nothing => {}
    }
    let today = TimeZone::UTC.to_datetime(Timestamp::now()).date();
    if today != args.date {
        return Ok(Decision::Skip(format!(
            "that is allowed only on {}, and the UTC date is {today}. The node joins its cluster, or waits. If all volumes are lost, \
             restore a backup with today's date",
            args.date
        )));
    }
    let mut decision = Decision::Create;
    for node in others {
        match is_in_use(node) {
            Ok(false) => {}
            Ok(true) => return Ok(Decision::Skip(format!("{node} has data or a cluster"))),
            Err(error) => decision = Decision::Wait(format!("{node} may have data: {error}")),
        }
    }
    Ok(decision)
}

enum Contents {
    Nothing,
    UnfinishedRestore,
    Log,
}

/// Takes no lock, because another walctl may be restoring.
fn contents(dir: &Path) -> Result<Contents> {
    if !dir.try_exists().context(dir.display())? {
        return Ok(Contents::Nothing);
    }
    let source = Source::of_any_version(dir)?;
    // A restore writes its journal first and removes it last, so the journal is read last. A snapshot spares the scan.
    let has_log = !source.snapshots()?.is_empty() || !is_unused(&verdict::check(&source));
    Ok(match Journal::read(&source).context(dir.display())? {
        Some(journal) if journal.step == Step::Restoring => Contents::UnfinishedRestore,
        None if !has_log => Contents::Nothing,
        _ => Contents::Log,
    })
}

fn is_in_use(node: &Address) -> io::Result<bool> {
    let response = get_readiness(node)?;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    let word = body.split(':').next().unwrap_or_default();
    if head.split(' ').nth(1) == Some("200") || IN_USE_WORDS.contains(&word) {
        Ok(true)
    } else if word == "forming" {
        Ok(false)
    } else {
        Err(io::Error::other(format!("its /readyz says {:?}", body.trim())))
    }
}

fn get_readiness(node: &Address) -> io::Result<String> {
    let mut stream = Err(io::ErrorKind::AddrNotAvailable.into());
    for address in (node.host.as_str(), node.port).to_socket_addrs()? {
        stream = stream.or_else(|_| TcpStream::connect_timeout(&address, PROBE_TIMEOUT));
    }
    let mut stream = stream?;
    stream.set_read_timeout(Some(PROBE_TIMEOUT))?;
    stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.take(RESPONSE_BYTES_MAX).read_to_string(&mut response)?;
    Ok(response)
}

//! `walctl fetch`: streams a primary's log into a directory, with the code that replicas use.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Instant;

use idem_cli::ConnectArgs;
use idem_cli::text::now_ms;
use idem_protocol::control::Role;
use idem_protocol::repl::LinkKind;
use idem_protocol::{Lsn, UnixMs};
use idem_replica::first_copy::{self, CopyParams, LocalLog};
use idem_replica::follower::{Follower, Step};
use idem_replica::history::{Relation, compare};
use idem_replica::receiver::Receiver;
use idem_replica::{Address, LinkError, LinkHandle, NodeList, install};
use idem_transport::{ClientAuth, Dialer, Login, Tls, TlsFiles};
use idem_wal::batch::SEGMENT_BYTES_DEFAULT;
use idem_wal::lock::{DirLock, LOCK_WAIT};
use idem_wal::recovery::{self, NullSink, OpenParams, Verdict, VerifyOptions};
use idem_wal::storage::DiskStorage;

use crate::exit::{Context, Error, Exit, Result};
use crate::output::{Output, note, object};
use crate::source::Source;
use crate::{output_guard, parse};

const HELP: &str = "\
walctl connects as an observer: the primary does not count it as a replica. Its user needs +idemrepl. The first run copies the newest snapshot, \
its result files and the log after it. A later run resumes at the end of DIR. Without --until-lsn, walctl runs until it is killed. It \
reconnects when an established link fails, and follows a primary that has become a replica to its successor.

walctl never removes or replaces data in DIR. It exits with 6 if the primary belongs to another cluster, and with 7 if \
the primary cannot continue DIR's log. Every walctl command reads DIR, and idemd starts on it as a replica.

Examples:
  walctl fetch 10.0.0.1:6379 --into /backup/idemd
  walctl fetch idem-1:6380 --into /backup/idemd --user replica --password-file replica.pass \\
      --tls --cacert ca.crt --cert backup.crt --key backup.key";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// The primary or any node of a cluster, as HOST:PORT.
    addr: Address,
    /// A new directory, or the directory of an earlier fetch.
    #[arg(long, value_name = "DIR")]
    into: PathBuf,
    /// Exit when DIR has reached this lsn. A first copy always includes the whole snapshot.
    #[arg(long, value_name = "LSN", value_parser = parse::lsn)]
    until_lsn: Option<Lsn>,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    let (dir, until) = (args.into.display(), args.until_lsn.unwrap_or(Lsn::MAX));
    let mut dialer = load_dialer(&args.connect)?;
    DiskStorage::create(&output_guard::check_outside_data_directories(&args.into)?).context(&dir)?;
    let lock = DirLock::exclusive(&args.into, LOCK_WAIT).context(&dir)?;
    let mut log = open(args, &dialer, &lock, until)?;
    let (mut last_up, mut noted) = (None, BTreeSet::new());
    let (mut primary, mut nodes) = (args.addr.clone(), NodeList::default());
    while log.end() < until {
        let Err(error) = follow(&primary, &dialer, &mut nodes, &mut log, until, &mut last_up) else {
            continue;
        };
        match (error, last_up) {
            (
                Stop::Link(
                    error @ (LinkError::Network(_) | LinkError::Refused(_) | LinkError::Redirected { .. }),
                ),
                Some(at),
            ) => {
                // Each outage reports each reason once.
                noted.retain(|(outage, _)| *outage == at);
                if noted.insert((at, format!("{primary}: {error}"))) {
                    note!("{primary}: {error}; reconnecting");
                }
                primary = match error {
                    // No operator or Sentinel reconfigures a fetch, so it also follows a promotion outside a cluster.
                    LinkError::Redirected {
                        primary: Some(new), ..
                    } => new,
                    _ => nodes.next_after(&primary, &error),
                };
                log.seal().context(&dir)?;
                std::thread::sleep(nodes.retry_delay(at.elapsed()));
                // A fetch can outlive its password and its certificate.
                dialer = load_dialer(&args.connect).unwrap_or(dialer);
            }
            (Stop::Link(ref error), None)
                if primary == args.addr
                    && let Some(new) = cluster_primary(error).filter(|new| **new != primary) =>
            {
                primary = new.clone()
            }
            (Stop::Link(error), _) => return Err(error).context(&primary),
            (Stop::Diverged(exit, reason), _) => {
                log.close().context(&dir)?;
                return Err(Error::Failed(
                    exit,
                    format!("cannot resume {dir}: {reason}; fetch into a new directory"),
                ));
            }
        }
    }
    log.close().context(&dir)?;
    if log.end() > until {
        note!(
            "{dir} includes changes after lsn {until}: a snapshot, a record or an earlier fetch extends beyond it"
        );
    }
    out.json_or_text(
        &object! { lsn: log.end().get() },
        format_args!("{dir} ends at lsn {}", log.end()),
    )?;
    Ok(Exit::Clean)
}

/// Opens the log in the target directory. Makes the first copy if the directory has no log.
fn open(args: &Args, dialer: &Dialer, lock: &DirLock, until: Lsn) -> Result<LocalLog> {
    let dir = args.into.display();
    if Source::directory(&args.into)?
        .control()
        .is_some_and(|control| control.role == Role::ClusterNode)
    {
        return Err(Error::usage(format!(
            "{dir} belongs to a cluster node; fetch into a new directory"
        )));
    }
    install::finish(&args.into).context(&dir)?;
    let storage = lock.storage().context(&dir)?;
    let options = VerifyOptions {
        retain_tail: true,
        ..VerifyOptions::default()
    };
    let report = recovery::verify_log(&storage, &options, &mut NullSink);
    if report.verdict == Verdict::New {
        check_unused(&args.into)?;
        let copy = |primary: &Address| {
            let params = CopyParams {
                cluster_node: None,
                primary: primary.clone(),
                dialer: dialer.clone(),
                until,
                open: open_params(),
                wall_time: || UnixMs::new(now_ms()),
                warn: |text| note!("{text}"),
            };
            first_copy::into_new_directory(&args.into, LinkKind::Observer, String::new(), params)
        };
        copy(&args.addr)
            .or_else(|error| cluster_primary(&error).map(copy).unwrap_or(Err(error)))
            .context(&args.addr)?;
        return open(args, dialer, lock, until);
    }
    if !report.verdict.starts() {
        let message = format!(
            "{dir} has verdict {}; fetch into a new directory",
            report.verdict.word()
        );
        return Err(Error::Failed(report.verdict.into(), message));
    }
    if report
        .control
        .as_ref()
        .is_some_and(|control| control.role != Role::Replica)
    {
        return Err(Error::usage(format!(
            "{dir} holds the log of a primary; fetch into a new directory"
        )));
    }
    Ok(LocalLog::new(
        recovery::open(&storage, report, open_params()).context(&dir)?,
        storage,
    ))
}

/// The primary that a cluster node has named in its refusal.
fn cluster_primary(error: &LinkError) -> Option<&Address> {
    match error {
        LinkError::Redirected { primary, nodes, .. } if !nodes.is_empty() => primary.as_ref(),
        _ => None,
    }
}

/// Accepts only the entries that an interrupted first copy or a new file system can leave.
fn check_unused(dir: &Path) -> Result<()> {
    for entry in std::fs::read_dir(dir).context(dir.display())? {
        let name = entry.context(dir.display())?.file_name();
        if !["wal", "snap", "next", "control.tmp", "lost+found"]
            .iter()
            .any(|known| name == *known)
        {
            return Err(Error::usage(format!(
                "{} contains {} and no log; fetch into a new directory",
                dir.display(),
                name.display()
            )));
        }
    }
    Ok(())
}

/// The reason why a link ended.
enum Stop {
    Link(LinkError),
    /// The primary cannot continue the local log.
    Diverged(Exit, String),
}

impl From<LinkError> for Stop {
    fn from(error: LinkError) -> Stop {
        match error {
            LinkError::OtherCluster { primary, .. } => Stop::Diverged(
                Exit::Foreign,
                format!("the primary belongs to another cluster ({primary})"),
            ),
            other => Stop::Link(other),
        }
    }
}

/// Runs one link. Sets `last_up` with each message of the stream, and `nodes` if the primary leads a cluster.
fn follow(
    primary: &Address,
    dialer: &Dialer,
    nodes: &mut NodeList,
    log: &mut LocalLog,
    until: Lsn,
    last_up: &mut Option<Instant>,
) -> Result<(), Stop> {
    let (handle, local) = (LinkHandle::new().map_err(LinkError::from)?, log.observer_hello());
    let mut receiver = Receiver::connect(
        primary,
        dialer,
        Follower::new(local.clone(), true),
        handle.clone(),
    )?;
    while log.end() < until {
        match receiver.next_step()? {
            Step::FullResync(reason) => {
                let is_foreign = compare(&local, receiver.primary()) == Relation::OtherCluster;
                return Err(Stop::Diverged(
                    if is_foreign { Exit::Foreign } else { Exit::Differs },
                    reason,
                ));
            }
            Step::Records(records) => {
                log.append(&records, until)?;
                handle.advance(log.sync()?);
            }
            Step::Continue(lsn) => {
                *nodes = NodeList::of(receiver.primary());
                log.set_primary(primary, nodes)?;
                note!("following {primary} from lsn {lsn}");
            }
            _ => log.seal()?,
        }
        *last_up = Some(Instant::now());
    }
    Ok(())
}

fn open_params() -> OpenParams {
    OpenParams {
        now: UnixMs::ZERO,
        segment_bytes: SEGMENT_BYTES_DEFAULT,
        entropy: Box::new(|| {
            let mut bytes = [0; 16];
            getrandom::fill(&mut bytes).expect("the operating system provides random bytes");
            bytes
        }),
    }
}

/// Reads the password and the certificates.
fn load_dialer(args: &ConnectArgs) -> Result<Dialer> {
    let (user, password) = (
        args.user.clone().unwrap_or_default(),
        args.password().map_err(Error::usage)?,
    );
    let files = TlsFiles {
        cert: args.cert.clone(),
        key: args.key.clone(),
        ca: args.cacert.clone(),
    };
    let tls = args.tls.then(|| Tls::load(files, ClientAuth::Off)).transpose();
    Ok(Dialer::new(
        tls.map_err(|error| Error::usage(error.to_string()))?,
        Login { user, password },
    ))
}

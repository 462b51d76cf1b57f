//! `walctl init`: begins the log of a new deployment, or prepares a replica.

use std::path::PathBuf;

use idem_cli::text::now_ms;
use idem_protocol::names::NEXT_NAME;
use idem_protocol::{Address, UnixMs};
use idem_wal::control::CONTROL_NAME;
use idem_wal::recovery::{self, LogReport, NullSink, VerifyOptions};
use idem_wal::storage::DiskStorage;

use crate::read::presence;
use crate::read::source::Source;
use crate::terminal::exit::{Context, Error, Exit, Result};
use crate::terminal::output::{Output, note, object};
use crate::write::destination::{Destination, open_params};
use crate::write::output_guard;

const HELP: &str = "\
A server does not begin a log by itself, because its empty directory may be a volume that is not mounted. \
This command gives an empty directory its role. Run as root, it gives the files to the owner of DIR.

Without --replicaof, the command declares that the deployment is new. Never use that to replace lost data that a replica or a backup \
has. Run it once for each single server, pair, cluster or shard, on one stopped data node. The other nodes of a cluster start empty.

With --replicaof, the command only stores that address, and does not connect to it. The server then copies that primary, and \
answers LOADING until the copy is complete. To correct the address before that, stop the server, and repeat the command.

Examples:
  walctl init /var/lib/idemd
  walctl init /var/lib/idemd --replicaof 10.0.0.1:6379";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// The server's data directory or mount point. It must have no data.
    pub(super) dir: PathBuf,
    /// Prepare DIR as a replica of this primary.
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) replicaof: Option<Address>,
}

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    let path = output_guard::check_outside_data_directories(&args.dir)?;
    let dir = args.dir.display();
    DiskStorage::create(&path).context(&dir)?;
    let destination = Destination::lock(&path)?;
    let storage = &destination.storage;
    let report = recovery::verify_log(storage, &VerifyOptions::default(), &mut NullSink);
    match &report.awaited_primary {
        Some(primary) => check_correction(args, &destination, primary)?,
        None => {
            check_unused(args, &destination, &report)?;
            recovery::remove_unused_log(storage, &report).context(&dir)?;
        }
    }
    match &args.replicaof {
        Some(primary) => prepare_replica(args, &destination, primary, out)?,
        None => begin_log(args, &destination, out)?,
    }
    Ok(Exit::Clean)
}

fn begin_log(args: &Args, destination: &Destination, out: &mut Output) -> Result<()> {
    let dir = args.dir.display();
    recovery::create_initial_log(&destination.storage, open_params(UnixMs::new(now_ms()))).context(&dir)?;
    let control = Source::directory(&destination.path)?.control();
    let cluster = control
        .ok_or("the new control file is unreadable")
        .context(&dir)?
        .cluster;
    out.json_or_text(
        &object! { cluster: cluster.to_string() },
        format_args!("{dir} has a new log with the deployment id {cluster}"),
    )?;
    note!(
        "Next: start idemd on {dir}. Prepare a replica with walctl init --replicaof, or start the other nodes of a cluster with \
         empty directories"
    );
    Ok(())
}

fn prepare_replica(
    args: &Args,
    destination: &Destination,
    primary: &Address,
    out: &mut Output,
) -> Result<()> {
    let dir = args.dir.display();
    recovery::prepare_replica(&destination.storage, primary).context(&dir)?;
    out.json_or_text(
        &object! { replicaof: primary.to_string() },
        format_args!("{dir} is prepared as a replica of {primary}"),
    )?;
    note!("Next: start idemd on {dir}. It copies that primary");
    Ok(())
}

fn refusal(args: &Args, problem: &str) -> Error {
    Error::failed(format!("nothing was changed: {} {problem}", args.dir.display()))
}

/// Checks that the command only corrects the address of a replica that has no copy of `primary` yet.
fn check_correction(args: &Args, destination: &Destination, primary: &str) -> Result<()> {
    // A script that runs `walctl init` before each start must not turn the replica into a second deployment.
    if args.replicaof.is_none() {
        let problem = format!("is prepared as a replica of {primary}; start the server on it");
        return Err(refusal(args, &problem));
    }
    // The next start installs a finished copy, which has its own control file.
    if presence::exists(&destination.path.join(NEXT_NAME).join(CONTROL_NAME))? {
        let problem = format!("already has a copy of {primary}; start the server on it");
        return Err(refusal(args, &problem));
    }
    Ok(())
}

fn check_unused(args: &Args, destination: &Destination, report: &LogReport) -> Result<()> {
    if !report.verdict.starts() {
        let problem = format!(
            "has the verdict {}; walctl verify shows why",
            report.verdict.word()
        );
        return Err(refusal(args, &problem));
    }
    if !recovery::is_unused(report) {
        let next = match args.replicaof {
            Some(_) => "to start this server empty, first move the contents to another directory",
            None => "start the server on it",
        };
        return Err(refusal(args, &format!("already has a log or a cluster; {next}")));
    }
    match destination.used_entry(true)? {
        Some(name) => Err(refusal(
            args,
            &format!("is not empty, but contains {name}; check the path"),
        )),
        None => Ok(()),
    }
}

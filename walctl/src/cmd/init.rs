//! `walctl init`: begins the log of a new deployment, for servers whose `auto-init` is off.

use std::path::PathBuf;

use idem_cli::text::now_ms;
use idem_protocol::UnixMs;
use idem_wal::recovery::{self, LogReport, NullSink, VerifyOptions};
use idem_wal::storage::DiskStorage;

use crate::read::source::Source;
use crate::terminal::exit::{Context, Error, Exit, Result};
use crate::terminal::output::{Output, note, object};
use crate::write::destination::{Destination, open_params};
use crate::write::output_guard;

const HELP: &str = "\
A server whose auto-init is off never begins a log, because its empty directory may be a volume that is not mounted. \
This command declares that the deployment is new. Never use it to replace lost data that a backup has.

Run it once for each single server, cluster or shard, on one stopped data node. Replicas, witnesses and the other nodes \
of a cluster start empty. Run as root, it gives the files to the owner of DIR.

Example:
  walctl init /var/lib/idemd";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// The server's data directory or mount point. It must have no data.
    pub(super) dir: PathBuf,
}

pub(crate) fn run(args: &Args, out: &mut Output) -> Result<Exit> {
    let path = output_guard::check_outside_data_directories(&args.dir)?;
    let dir = args.dir.display();
    DiskStorage::create(&path).context(&dir)?;
    let destination = Destination::lock(&path)?;
    let storage = &destination.storage;
    let report = recovery::verify_log(storage, &VerifyOptions::default(), &mut NullSink);
    check_unused(args, &destination, &report)?;
    recovery::remove_unused_log(storage, &report).context(&dir)?;
    recovery::create_initial_log(storage, open_params(UnixMs::new(now_ms()))).context(&dir)?;

    let control = Source::directory(&path)?.control();
    let cluster = control
        .ok_or("the new control file is unreadable")
        .context(&dir)?
        .cluster;
    out.json_or_text(
        &object! { cluster: cluster.to_string() },
        format_args!("{dir} has a new log with the cluster id {cluster}"),
    )?;
    note!(
        "Next: start idemd on {dir}. Start its replicas, or the other nodes of its cluster, with empty directories"
    );
    Ok(Exit::Clean)
}

fn refusal(args: &Args, problem: &str) -> Error {
    Error::usage(format!("nothing was changed: {} {problem}", args.dir.display()))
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
        return Err(refusal(
            args,
            "already has a log or a cluster; start the server on it",
        ));
    }
    match destination.used_entry(true)? {
        Some(name) => Err(refusal(
            args,
            &format!("is not empty, but contains {name}; check the path"),
        )),
        None => Ok(()),
    }
}

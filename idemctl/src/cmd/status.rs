//! `idemctl status`: prints the nodes and their problems.

use std::fmt::{self, Display};

use tokio::time::{Instant, sleep};

use crate::deployment::{Deployment, POLL_INTERVAL, Target};
use crate::exit::{Exit, Result};
use crate::health::{NodeRow, Problem, Severity, ShardRow, Status};
use crate::output::{Output, counted, note, size, table};

const HELP: &str = "\
The exit code is 2 if a problem is critical or a warning, such as an abandoned operation. A notice does not count. \
The number of abandoned operations can lag by a minute. --json prints one object.";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// Return when everything is healthy.
    #[arg(long)]
    wait: bool,
    /// Ignore abandoned operations, for example during a rolling upgrade.
    #[arg(long)]
    nodes_only: bool,
    #[command(flatten)]
    target: Target,
}

pub(crate) async fn run(args: Args, out: Output) -> Result<Exit> {
    let mut deployment = Deployment::new(&args.target)?;
    let (began, mut reported) = (Instant::now(), Vec::new());
    loop {
        let survey = match args.wait {
            true => {
                let left = deployment
                    .timeout
                    .map(|limit| limit.saturating_sub(began.elapsed()));
                deployment.wait_for(left, Ok).await?
            }
            false => deployment.reach().await?,
        };
        let mut status = Status::of(&survey, &deployment.arguments(&survey));
        status.add_shards(&survey, &deployment).await;
        status.ignore(|problem| args.nodes_only && problem.kind == "abandoned");
        if !args.wait
            || status.is_healthy()
            || deployment.timeout.is_some_and(|limit| began.elapsed() >= limit)
        {
            out.print(&status, &status)?;
            return Ok(Exit::fine_if(status.is_healthy()));
        }
        let problems = status
            .problems
            .iter()
            .filter(|problem| problem.severity > Severity::Notice);
        let mut kinds = Vec::from_iter(problems.map(|problem| problem.kind));
        kinds.dedup();
        if kinds != reported {
            note(format!("waiting: {}", kinds.join(", ")));
            reported = kinds;
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cluster {
            _ if !self.shards.is_empty() => write!(
                f,
                "{}: {}",
                counted(self.shards.len() as u64, "shard"),
                self.health
            )?,
            Some(name) => write!(f, "Cluster {name}: {}", self.health)?,
            None => write!(f, "Server: {}", self.health)?,
        }
        f.write_str("\n\n")?;
        if !self.shards.is_empty() {
            let header = ["SHARD", "PRIMARY", "KEYS", "SLOTS", "RANGES"];
            table(header, self.shards.iter().map(shard_cells)).try_for_each(|line| writeln!(f, "{line}"))?;
            writeln!(f)?;
        }
        let header = ["NODE", "ROLE", "STATE", "LAG", "MEMORY", "DISK FREE", "VERSION"];
        for line in table(header, self.nodes.iter().map(cells)) {
            writeln!(f, "{line}")?;
        }
        match &self.operations {
            Some(operations) => {
                let records = counted(operations.records, "record");
                write!(
                    f,
                    "\n{records}, {} pending, {} abandoned",
                    operations.pending, operations.abandoned
                )?;
            }
            None => f.write_str("\nWithout a primary, the operations are unknown.")?,
        }
        self.problems
            .iter()
            .try_for_each(|problem| write!(f, "\n\n{problem}"))
    }
}

fn shard_cells(shard: &ShardRow) -> [String; 5] {
    [
        shard.id.clone(),
        shard.primary.clone().unwrap_or("-".into()),
        shard.keys.map_or("-".into(), |keys| keys.to_string()),
        shard.slot_count.to_string(),
        shard.slots.clone(),
    ]
}

fn cells(node: &NodeRow) -> [String; 7] {
    let or_dash = |bytes: Option<u64>| bytes.map_or("-".to_owned(), size);
    let limit = node
        .memory_limit_bytes
        .map(|bytes| format!(" of {}", size(bytes)));
    [
        node.address.clone(),
        node.role.to_owned(),
        node.state.clone(),
        or_dash(node.lag_bytes),
        or_dash(node.memory_bytes) + &limit.unwrap_or_default(),
        or_dash(node.disk_available_bytes),
        node.version.clone().unwrap_or("-".into()),
    ]
}

impl Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.severity.name(), self.kind)?;
        if !self.nodes.is_empty() {
            write!(f, " on {}", self.nodes.join(", "))?;
        }
        write!(f, "\n  Cause: {}\n  Next:  {}", self.cause, self.next)?;
        self.commands
            .iter()
            .try_for_each(|command| write!(f, "\n         $ {command}"))
    }
}

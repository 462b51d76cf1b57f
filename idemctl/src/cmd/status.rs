//! `idemctl status`: prints the nodes and their problems.

use std::fmt::{self, Display};
use std::time::Instant;

use idem_tool_client::deployment::{Deployment, POLL_INTERVAL, Target};
use tokio::time::sleep;

use super::status_progress::Progress;
use crate::exit::{Exit, Result};
use crate::health::{Kind, NodeRow, PrefixRow, Problem, Severity, ShardRow, Status, running_and_abandoned};
use crate::output::{IDEMCTL, Output, counted, size, table, word};

const HELP: &str = "\
status prints a row for each node, counts the operations, and then lists each problem with its cause and what to do next. An \
unfinished operation counts as running until its hold ends, and as abandoned from then on. The count of abandoned operations can \
lag by a minute.

The exit code is 2 if a problem is critical or a warning. Critical means that new operations are refused, or that an operation can \
run twice, as in the ten minutes after a flush or a DEL. A warning is a dead node, a stopped backup or an abandoned operation, for \
example, or a figure that a node does not report. A notice does not change the exit code.

Failed HTTP requests that will expire are only a notice. They are a warning from two thirds of their memory limit, and critical \
at that limit.

In a cluster, one address is enough, because every node knows the others. For a pair, list both servers, because the \
steps after a failure depend on both logs.

Examples:
  idemctl status 10.0.0.1:6379
  idemctl status 10.0.0.1:6379,10.0.0.2:6379 --nodes-only
  idemctl status 10.0.0.1:6379 --wait --nodes-only --timeout 5m";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// Wait until everything is healthy. Meanwhile, print on stderr each problem that lasts ten seconds or needs an operator.
    #[arg(long)]
    wait: bool,
    /// Ignore abandoned operations, and failed requests below their limit, for example during a rolling upgrade.
    #[arg(long)]
    nodes_only: bool,
    /// Ignore differences in users and options, and the figures that another version does not report, during a rolling restart.
    #[arg(long)]
    allow_differences: bool,
    #[command(flatten)]
    target: Target,
}

pub(crate) async fn run(args: Args, out: Output) -> Result<Exit> {
    let mut deployment = Deployment::new(&args.target, IDEMCTL)?;
    let mut wait = deployment.wait(deployment.timeout);
    let mut progress = Progress::default();
    loop {
        let survey = match args.wait {
            false => deployment.reach_any().await?,
            true => match deployment.survey().await {
                Err(no) if !no.is_permanent() => {
                    wait.tolerate(no.into())?;
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
                other => other?,
            },
        };
        let (mut status, _) = Status::gather(&survey, &deployment).await;
        status.ignore(|problem| match problem.kind {
            Kind::Abandoned => args.nodes_only,
            Kind::FailedRequests => args.nodes_only && problem.severity < Severity::Critical,
            Kind::Options | Kind::Users | Kind::Unknown => args.allow_differences,
            _ => false,
        });
        if !args.wait || status.is_healthy() || wait.is_over() {
            out.print(&status, &status)?;
            return Ok(Exit::fine_if(status.is_healthy()));
        }
        wait.report(progress.reasons(&status.problems, Instant::now()));
        sleep(POLL_INTERVAL).await;
    }
}

impl Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let health = word(self.health);
        match &self.cluster {
            _ if !self.shards.is_empty() => {
                write!(f, "{}: {health}", counted(self.shards.len() as u64, "shard"))?
            }
            Some(name) => write!(f, "Cluster {name}: {health}")?,
            None => write!(f, "Server: {health}")?,
        }
        if let Some(id) = &self.deployment {
            write!(f, "\nDeployment: {id}")?;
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
        if !self.prefixes.is_empty() {
            let header = [
                "PREFIX",
                "RUNNING",
                "ABANDONED",
                "LIMIT",
                "ACQUIRED",
                "REPLAYED",
                "CONFLICT",
                "LIMITED",
                "WRITTEN",
                "MEMORY",
            ];
            writeln!(f)?;
            table(header, self.prefixes.iter().map(prefix_cells))
                .try_for_each(|line| writeln!(f, "{line}"))?;
        }
        match &self.operations {
            Some(operations) => {
                let records = counted(operations.records, "record");
                let parts = operations.parts().into_iter();
                let parts = Vec::from_iter(parts.map(|(name, count)| format!("{count} {name}")));
                write!(f, "\n{records}: {}", parts.join(", "))?;
            }
            None if self
                .problems
                .iter()
                .any(|problem| problem.kind == Kind::PrimaryUnreachable) =>
            {
                f.write_str("\nOnly the primary knows the operations.")?
            }
            None if self.primary.is_some() => f.write_str("\nThe operations are unknown.")?,
            None => f.write_str("\nThe operations are unknown until there is exactly one primary.")?,
        }
        for remark in self.remarks() {
            write!(f, "\n\n{remark}")?;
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

fn prefix_cells(row: &PrefixRow) -> [String; 10] {
    let (running, abandoned) = running_and_abandoned(row.pending, row.abandoned);
    [
        row.prefix.clone(),
        running.to_string(),
        abandoned.to_string(),
        row.limit
            .map_or("-".into(), |limit| format!("{} of {}", limit.used, limit.max)),
        row.outcomes["acquired"].to_string(),
        row.outcomes["replayed"].to_string(),
        row.outcomes["conflict"].to_string(),
        row.outcomes["limited"].to_string(),
        size(row.written_bytes),
        size(row.memory_bytes),
    ]
}

fn cells(node: &NodeRow) -> [String; 7] {
    let or_dash = |bytes: Option<u64>| bytes.map_or("-".to_owned(), size);
    let limit = node
        .memory_limit_bytes
        .map(|bytes| format!(" of {}", size(bytes)));
    [
        node.address.clone(),
        word(node.role),
        node.state.clone(),
        or_dash(node.lag_bytes),
        or_dash(node.memory_bytes) + &limit.unwrap_or_default(),
        or_dash(node.disk_available_bytes),
        node.version.clone().unwrap_or("-".into()),
    ]
}

impl Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", word(self.severity), self.title())?;
        write!(f, "\n  Cause: {}\n  Next:  {}", self.cause, self.next)?;
        self.commands
            .iter()
            .try_for_each(|command| write!(f, "\n         $ {command}"))
    }
}

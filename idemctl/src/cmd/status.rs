//! `idemctl status`: prints the nodes and their problems.

use std::fmt::{self, Display};

use crate::deployment::{Deployment, Target};
use crate::exit::{Error, Exit, Result};
use crate::health::{NodeRow, Problem, Severity, Status};
use crate::output::{Output, counted, note, size, table};
use crate::survey::Survey;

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
    let judge = |survey: &Survey, arguments: &str| {
        let mut status = Status::of(survey, arguments);
        status.ignore(|problem| args.nodes_only && problem.kind == "abandoned");
        status
    };
    let survey = if args.wait {
        wait(&mut deployment, |survey| judge(survey, "")).await?
    } else {
        deployment.reach().await?
    };
    let status = judge(&survey, &deployment.arguments(&survey));
    out.print(&status, &status)?;
    Ok(Exit::fine_if(status.is_healthy()))
}

/// The first healthy survey, or one more after `--timeout`.
async fn wait(deployment: &mut Deployment, judge: impl Fn(&Survey) -> Status) -> Result<Survey> {
    let mut reported = Vec::new();
    let check = |survey: Survey| {
        let problems = judge(&survey).problems.into_iter();
        let mut kinds: Vec<_> = problems
            .filter(|problem| problem.severity > Severity::Notice)
            .map(|problem| problem.kind)
            .collect();
        kinds.dedup();
        if kinds.is_empty() {
            return Ok(survey);
        }
        if kinds != reported {
            note(format!("waiting: {}", kinds.join(", ")));
            reported = kinds;
        }
        Err(Error::unresolved("the deployment is not healthy"))
    };
    match deployment.wait_for(deployment.timeout, check).await {
        Err(error) if error.exit == Exit::Unresolved => Ok(deployment.survey().await?),
        other => other,
    }
}

impl Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cluster {
            Some(name) => write!(f, "Cluster {name}: {}", self.health)?,
            None => write!(f, "Server: {}", self.health)?,
        }
        f.write_str("\n\n")?;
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

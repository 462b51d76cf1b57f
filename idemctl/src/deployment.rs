//! The servers that a command talks to.

use std::time::Duration;

use idem_cli::{ConnectArgs, parse};

use crate::dialer::{Dialer, normalize};
use crate::exit::Result;
use crate::output::shell_word;
use crate::survey::{self, Survey};

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(15);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The arguments of every command.
#[derive(Debug, clap::Args)]
#[command(about = None, long_about = None)]
pub(crate) struct Target {
    /// Any node as HOST:PORT, several with commas, or the path of a Unix socket.
    addr: String,
    #[command(flatten)]
    connection: Connection,
}

/// The flags of every command.
#[derive(Debug, clap::Args)]
#[command(about = None, long_about = None)]
pub(crate) struct Connection {
    /// Give up after this long, such as 90s or 5m. The default is 15s, but no limit for `status --wait` and `nodes add`.
    #[arg(long, value_name = "DURATION", value_parser = parse::duration_ms, help_heading = "Connection")]
    timeout: Option<u64>,
    #[command(flatten, next_help_heading = "Connection")]
    connect: ConnectArgs,
}

/// One server, a primary with its replicas, or a cluster.
#[derive(Clone)]
pub(crate) struct Deployment {
    /// The addresses in ADDR.
    seeds: Vec<String>,
    /// The nodes of the last survey. They let a long command continue after its seed has died.
    known: Vec<String>,
    pub(crate) dialer: Dialer,
    /// The connection flags, for the commands that idemctl suggests.
    flags: String,
    /// `--timeout`.
    pub(crate) timeout: Option<Duration>,
}

impl Deployment {
    /// Validates the arguments and reads the files. Opens no connection.
    pub(crate) fn new(target: &Target) -> Result<Deployment> {
        Deployment::at(&target.addr, &target.connection)
    }

    /// Like [`Deployment::new`], for a command that has its ADDR elsewhere.
    pub(crate) fn at(addr: &str, target: &Connection) -> Result<Deployment> {
        let seeds = addr.split(',').map(|address| normalize(address, "ADDR"));
        let seeds: Vec<String> = seeds.collect::<Result<_>>()?;
        Ok(Deployment {
            dialer: Dialer::new(&target.connect, &seeds)?,
            seeds,
            known: Vec::new(),
            flags: flags(&target.connect),
            timeout: target.timeout.map(Duration::from_millis),
        })
    }

    /// Another shard of this deployment.
    pub(crate) fn of_shard(&self, seeds: Vec<String>) -> Deployment {
        Deployment {
            seeds,
            known: Vec::new(),
            ..self.clone()
        }
    }

    /// The addresses in ADDR.
    pub(crate) fn seeds(&self) -> &[String] {
        &self.seeds
    }

    /// The limit for finding a primary and for a change.
    pub(crate) fn patience(&self) -> Duration {
        self.timeout.unwrap_or(TIMEOUT_DEFAULT)
    }

    /// Asks every node for its state. At least one node of the result has answered.
    pub(crate) async fn survey(&mut self) -> std::result::Result<Survey, survey::Unreachable> {
        let survey = survey::take(
            &self.dialer,
            self.seeds.iter().chain(&self.known).cloned().collect(),
        )
        .await?;
        // A loading node does not name the others, so it must not replace them.
        if survey.primary().is_some() {
            self.known.clear();
        }
        for node in &survey.nodes {
            if !self.known.contains(&node.dialed) {
                self.known.push(node.dialed.clone());
            }
        }
        Ok(survey)
    }

    /// Like [`Deployment::survey`], but waits for a slow node. A refused connection or login fails at once.
    pub(crate) async fn reach(&mut self) -> Result<Survey> {
        let began = tokio::time::Instant::now();
        loop {
            match self.survey().await {
                Err(no) if no.has_timed_out && !no.is_permanent && began.elapsed() < self.patience() => {}
                other => return Ok(other?),
            }
        }
    }

    /// Repeats the survey until `check` accepts one, or returns its last objection after `limit`.
    pub(crate) async fn wait_for<T>(
        &mut self,
        limit: Option<Duration>,
        mut check: impl FnMut(Survey) -> Result<T>,
    ) -> Result<T> {
        let began = tokio::time::Instant::now();
        loop {
            let objection = match self.survey().await {
                Ok(survey) => match check(survey) {
                    Ok(value) => return Ok(value),
                    Err(objection) => objection,
                },
                Err(unreachable) if unreachable.is_permanent => return Err(unreachable.into()),
                Err(unreachable) => unreachable.into(),
            };
            if limit.is_some_and(|limit| began.elapsed() >= limit) {
                return Err(objection);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// ADDR and the connection flags, for a command that the operator can copy.
    pub(crate) fn arguments(&self, survey: &Survey) -> String {
        let answering = || survey.nodes.iter().filter(|node| node.info.is_ok());
        let address = match answering().next() {
            Some(other) if !answering().any(|node| self.seeds.contains(&node.dialed)) => other.dialed.clone(),
            _ => self.seeds.join(","),
        };
        shell_word(&address) + &self.flags
    }
}

fn flags(args: &ConnectArgs) -> String {
    let mut flags = args
        .user
        .iter()
        .map(|user| format!(" --user {}", shell_word(user)))
        .collect::<String>();
    flags += if args.tls { " --tls" } else { "" };
    let files = [
        ("password-file", &args.password_file),
        ("cacert", &args.cacert),
        ("cert", &args.cert),
        ("key", &args.key),
    ];
    for (flag, path) in files {
        // The operator may paste the command in another directory.
        if let Some(path) = path.as_ref().and_then(|path| std::path::absolute(path).ok()) {
            flags += &format!(" --{flag} {}", shell_word(&path.to_string_lossy()));
        }
    }
    flags
}

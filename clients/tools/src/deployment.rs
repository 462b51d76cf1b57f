//! The servers that a command talks to.

use std::time::Duration;

use futures_util::future::join_all;
use idem_cli::manual::CONNECTION;
use idem_cli::{ConnectArgs, parse};
use idem_client::redis::aio::MultiplexedConnection;
use idem_client::redis::{self, RedisResult};
use idem_protocol::ClusterId;

use crate::dialer::{CONNECT_TIMEOUT, Dialer, describe, normalize};
use crate::error::{Error, Result};
use crate::identity::Identity;
use crate::survey::{self, FailureKind, Info, Survey, Unreachable};
use crate::tool::Tool;
use crate::waiting::Wait;

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(15);
/// The pause between two surveys.
pub const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The arguments of every command.
#[derive(Debug, clap::Args)]
#[command(about = None, long_about = None)]
pub struct Target {
    /// Any node as HOST:PORT, or several nodes separated by commas.
    addr: String,
    #[command(flatten)]
    connection: Connection,
}

/// The flags of every command.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(about = None, long_about = None)]
pub struct Connection {
    /// Give up after this long, such as 90s or 5m. The default is 15s, but no limit for `status --wait` and `nodes add`.
    #[arg(long, value_name = "DURATION", value_parser = parse::duration_ms, help_heading = CONNECTION)]
    timeout: Option<u64>,
    /// Refuse the nodes of any other deployment. `idemctl status` prints the id. The default is the first id that a node reports.
    #[arg(long, value_name = "ID", value_parser = deployment_id, help_heading = CONNECTION)]
    pub deployment: Option<ClusterId>,
    /// Reach each address of the form POD.SERVICE.NAMESPACE.svc:PORT through `kubectl port-forward`, with kubectl's current context.
    #[arg(long, help_heading = CONNECTION)]
    pub port_forward: bool,
    /// The login and the TLS files.
    #[command(flatten, next_help_heading = CONNECTION)]
    pub connect: ConnectArgs,
}

fn deployment_id(text: &str) -> std::result::Result<ClusterId, &'static str> {
    text.parse()
        .map_err(|_| "expected the 32 hexadecimal digits that `idemctl status` prints")
}

/// One server, a primary with its replicas, or a cluster.
#[derive(Clone)]
pub struct Deployment {
    /// The addresses in ADDR.
    seeds: Vec<String>,
    /// The nodes of the last survey. They let a long command continue after its seed has died.
    known: Vec<String>,
    /// Opens a connection without a check of the deployment id.
    pub dialer: Dialer,
    /// The deployment id that all nodes must have.
    pub identity: Identity,
    flags: Connection,
    /// `--timeout`.
    pub timeout: Option<Duration>,
    /// Prints the reason for a wait.
    pub note: fn(&str),
}

impl Deployment {
    /// Validates the arguments and reads the files. Opens no connection.
    pub fn new(target: &Target, tool: Tool) -> Result<Deployment> {
        Deployment::at(&target.addr, &target.connection, tool)
    }

    /// Like [`Deployment::new`], for a command that has its ADDR elsewhere.
    pub fn at(addr: &str, target: &Connection, tool: Tool) -> Result<Deployment> {
        let seeds = addr.split(',').map(|address| normalize(address.trim(), "ADDR"));
        let seeds: Vec<String> = seeds.collect::<Result<_>>()?;
        Ok(Deployment {
            dialer: Dialer::new(tool.name, &target.connect, target.port_forward, &seeds)?,
            seeds,
            known: Vec::new(),
            identity: Identity::new(target.deployment),
            note: tool.note,
            flags: target.clone(),
            timeout: target.timeout.map(Duration::from_millis),
        })
    }

    /// Another shard of this deployment.
    pub fn of_shard(&self, seeds: Vec<String>) -> Deployment {
        Deployment {
            seeds,
            known: Vec::new(),
            ..self.clone()
        }
    }

    /// For a first look at a shard that may belong elsewhere. The caller checks its record.
    pub fn unpinned(&self) -> Deployment {
        Deployment {
            identity: Identity::ANY,
            ..self.clone()
        }
    }

    /// Connects, and checks the deployment id. Also returns the node's INFO.
    pub async fn connect(
        &self,
        address: &str,
        response_timeout: Duration,
    ) -> RedisResult<(MultiplexedConnection, Info)> {
        let (connection, text): (_, String) = self
            .dialer
            .open(address, response_timeout, &redis::cmd("INFO"))
            .await?;
        let info = Info::parse(&text);
        self.identity.admit(info.deployment_id)?;
        Ok((connection, info))
    }

    /// Fails if ADDR names several deployments. The first answer must not decide which one a command changes.
    pub async fn require_one(&self) -> Result<()> {
        if self.seeds.len() == 1 || self.identity.get().is_some() {
            return Ok(());
        }
        let any = self.unpinned();
        let answers = join_all(self.seeds.iter().map(|seed| any.connect(seed, CONNECT_TIMEOUT))).await;
        for (seed, answer) in self.seeds.iter().zip(answers) {
            let id = answer.ok().and_then(|(_, info)| info.deployment_id);
            self.identity.admit(id).map_err(|error| {
                Error::new(format!(
                    "ADDR names several deployments, so correct it or pass --deployment. {seed}: {}",
                    describe(&error)
                ))
            })?;
        }
        Ok(())
    }

    /// Begins a wait that ends after `limit`.
    pub fn wait(&self, limit: Option<Duration>) -> Wait {
        Wait::new(limit, self.note)
    }

    /// The addresses in ADDR.
    pub fn seeds(&self) -> &[String] {
        &self.seeds
    }

    /// The flags as the operator has given them.
    pub fn flags(&self) -> &Connection {
        &self.flags
    }

    /// The limit for finding a primary and for a change.
    pub fn patience(&self) -> Duration {
        self.timeout.unwrap_or(TIMEOUT_DEFAULT)
    }

    /// Asks every node for its state. At least one node of the result has answered.
    pub async fn survey(&mut self) -> std::result::Result<Survey, Unreachable> {
        let survey = survey::take(
            &self.dialer,
            &self.identity,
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

    /// Like [`Deployment::reach_any`], but fails if ADDR names several deployments.
    pub async fn reach(&mut self) -> Result<Survey> {
        self.require_one().await?;
        self.reach_any().await
    }

    /// Like [`Deployment::survey`], but waits for a slow node. A refused connection or login fails at once.
    pub async fn reach_any(&mut self) -> Result<Survey> {
        let mut wait = self.wait(Some(self.patience()));
        loop {
            match self.survey().await {
                Err(no) if no.has(FailureKind::TimedOut) && !no.is_permanent() => wait.tolerate(no.into())?,
                other => return Ok(other?),
            }
        }
    }

    /// Repeats the survey until `check` accepts one, or returns its last objection after `limit`.
    pub async fn wait_for<T>(
        &mut self,
        limit: Option<Duration>,
        mut check: impl FnMut(Survey) -> Result<T>,
    ) -> Result<T> {
        let mut wait = self.wait(limit);
        loop {
            let objection = match self.survey().await {
                Ok(survey) => match check(survey) {
                    Ok(value) => return Ok(value),
                    Err(objection) => objection,
                },
                Err(unreachable) if unreachable.is_permanent() => return Err(unreachable.into()),
                Err(unreachable) => unreachable.into(),
            };
            wait.tolerate(objection)?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

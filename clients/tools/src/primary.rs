//! A connection to the primary that follows a failover, and a redirect to another shard.

use std::rc::Rc;
use std::time::Duration;

use idem_client::internal::redirect;
use idem_client::redis::aio::MultiplexedConnection;
use idem_client::redis::{self, Cmd, FromRedisValue, Pipeline, RedisResult};
use tokio::time::Instant;

use crate::deployment::Deployment;
use crate::dialer::{describe, join, may_end_with_failover};
use crate::error::{Error, Result};
use crate::survey::{Info, Survey};

/// Longer than a failover, so that a slow reply is rarely given up.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The server that a session talks to.
#[derive(Debug)]
pub struct Source {
    /// The address that the tool has dialed.
    pub address: String,
    /// Its horizon in Unix milliseconds when the connection began, or 0.
    pub horizon_ms: u64,
}

/// One connection, with its selected database.
pub struct Session {
    connection: MultiplexedConnection,
    /// `None` after a SELECT without a reply, which the server may still run.
    db: Option<u8>,
    /// The server at the other end.
    pub source: Rc<Source>,
    /// The server's state when the connection began.
    pub info: Info,
}

impl Session {
    /// Connects, and checks the deployment id. Each command or pipeline fails after `response_timeout`.
    pub async fn open(
        deployment: &Deployment,
        address: &str,
        response_timeout: Duration,
    ) -> RedisResult<Session> {
        let (connection, info) = deployment.connect(address, response_timeout).await?;
        // The node could get another id while the connection lasts.
        if deployment.identity.get().is_some() && info.deployment_id.is_none() {
            return Err(std::io::Error::other("the node has no deployment id yet").into());
        }
        let source = Rc::new(Source {
            address: address.to_owned(),
            // An unknown horizon may be later than any operation.
            horizon_ms: info.idem_horizon_ms.unwrap_or(u64::MAX),
        });
        Ok(Session {
            connection,
            db: Some(0),
            source,
            info,
        })
    }

    /// Sends one command to the database `db`.
    pub async fn query<T: FromRedisValue>(&mut self, db: u8, command: &Cmd) -> RedisResult<T> {
        self.select(db).await?;
        command.query_async(&mut self.connection).await
    }

    /// Sends several commands to the database `db`.
    pub async fn query_pipeline<T: FromRedisValue>(&mut self, db: u8, pipeline: &Pipeline) -> RedisResult<T> {
        self.select(db).await?;
        pipeline.query_async(&mut self.connection).await
    }

    /// Waits for the reply, because the commands after a failed SELECT would run in another database.
    pub async fn select(&mut self, db: u8) -> RedisResult<()> {
        if self.db != Some(db) {
            self.db = None;
            redis::cmd("SELECT")
                .arg(u32::from(db))
                .exec_async(&mut self.connection)
                .await?;
            self.db = Some(db);
        }
        Ok(())
    }
}

/// Whichever node is the primary at the moment.
pub struct Primary {
    /// The servers among which the primary is.
    pub deployment: Deployment,
    /// The address of the primary, while it is known.
    address: Option<String>,
    session: Option<Session>,
}

impl Primary {
    /// Waits for a primary, but fails at once if all nodes refuse the connection.
    pub async fn find(mut deployment: Deployment) -> Result<Primary> {
        let survey = deployment.reach().await?;
        let address = survey.primary().map(|(node, _)| node.dialed.clone());
        Ok(Primary::at(deployment, address))
    }

    /// Begins with `address`, which a recent survey has named.
    pub fn at(deployment: Deployment, address: Option<String>) -> Primary {
        Primary {
            deployment,
            address,
            session: None,
        }
    }

    /// Whether the primary serves only some of the slots.
    pub async fn is_shard(&mut self) -> Result<bool> {
        let text: String = self.query(0, redis::cmd("INFO").arg("cluster")).await?;
        let is_shard = Info::parse(&text).cluster_enabled;
        is_shard.ok_or_else(|| {
            Error::new("the server does not say whether it is a shard; use the idemctl of its version")
        })
    }

    /// Sends a command that is safe to repeat.
    pub async fn query<T: FromRedisValue>(&mut self, db: u8, command: &Cmd) -> Result<T> {
        self.retry(async |session| session.query(db, command).await).await
    }

    /// Runs `work` on one connection. After a failover or a lost connection, runs all of it again on the next one.
    pub async fn retry<T>(&mut self, mut work: impl AsyncFnMut(&mut Session) -> RedisResult<T>) -> Result<T> {
        let mut failing_since = None;
        let mut wait = self.deployment.wait(None);
        loop {
            let spent = failing_since.map_or(Duration::ZERO, |since: Instant| since.elapsed());
            let limit = self.deployment.patience().saturating_sub(spent);
            let address = match self.address.take() {
                Some(address) => address,
                None => {
                    let find = |survey: Survey| Ok(survey.require_primary()?.0.dialed.clone());
                    self.deployment.wait_for(Some(limit), find).await?
                }
            };
            let error = match self.attempt(&address, &mut work).await {
                Ok(value) => {
                    self.address = Some(address);
                    return Ok(value);
                }
                Err(error) => error,
            };
            self.session = None;
            let moved = error.detail().filter(|_| error.code() == Some("MOVED"));
            self.address = moved.and_then(redirect).map(|node| join(&node.0, node.1));
            let failing_for = failing_since.get_or_insert_with(Instant::now).elapsed();
            let objection = Error::new(format!("{address}: {}", describe(&error)));
            if !may_end_with_failover(&error) || failing_for >= self.deployment.patience() {
                return Err(objection);
            }
            if self.address.is_none() || failing_for >= RETRY_PAUSE {
                wait.tolerate(objection)?;
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn attempt<T>(
        &mut self,
        address: &str,
        work: &mut impl AsyncFnMut(&mut Session) -> RedisResult<T>,
    ) -> RedisResult<T> {
        let session = match &mut self.session {
            Some(session) => session,
            None => self
                .session
                .insert(Session::open(&self.deployment, address, RESPONSE_TIMEOUT).await?),
        };
        work(session).await
    }
}

//! Swaps the roles of a primary A and its replica B, outside a cluster.
//!
//! A *position* names the end of a log: the last epoch with its random nonce, and the lsn. Two logs with the same position
//! are equal. `REPLICAOF … AT position` changes a role only if the server's log ends there, and is synced.
//!
//! 1. Wait until B is close behind A, and pause A's writes for a few seconds.
//! 2. Read B's synced position P, and send A `REPLICAOF B AT P`. Repeat that until A accepts, or the pause is over.
//! 3. End the pause, so that A's clients get `READONLY`.
//! 4. Read both servers again. If A is a replica of B, has begun the last epoch, and has B's position P, send B
//!    `REPLICAOF NO ONE AT P`.
//!
//! # No write is lost
//!
//! A checks P and stops being the primary in one step. P is thus the end of everything that A has acknowledged, and B
//! has synced it. The pause only lets B reach that end. If the pause fails or runs out, A refuses step 2, and stays the primary.
//!
//! A also waits for the acks of P, because its demotion closes each connection whose reply still waits.
//!
//! The demotion cannot come first and the comparison later, because a replica serves no log: B could never get the rest.
//!
//! B has the whole log, including the record of the horizon, so a promotion with AT sets no new one. No step has to put
//! the earlier horizon back, and no kill can change it.
//!
//! # There are never two primaries
//!
//! Each server syncs its role before it replies, and step 4 needs a demoted A. idemctl never undoes a step, so a kill
//! leaves one of three states, and a second run continues from what the servers report:
//!
//! | A | B | the next run |
//! |---|---|---|
//! | primary, perhaps paused | replica | begins with step 1 |
//! | replica of B | replica | begins with step 3 |
//! | replica of B | primary | changes nothing |
//!
//! Two runs can overlap, and the command of a killed run can arrive late. Neither promotes a second server:
//!
//! * Only a primary accepts step 2, so A names one successor. A run for another replica finds that name, and stops.
//! * In the second state, each server is a replica of the other, with the same position. Only A has begun the last epoch,
//!   so idemctl tells them apart, and A itself refuses step 4.
//! * A promotion begins an epoch, so no position returns. Both servers refuse a late command after a later switch.
//!
//! The argument assumes that no operator sends REPLICAOF without AT or replaces a directory meanwhile, and that an
//! address means the same server for idemctl as for A and B.

use std::time::Duration;

use idem_client::redis::aio::MultiplexedConnection;
use idem_client::redis::{self, Cmd, RedisError, RedisResult};
use idem_protocol::Address;
use idem_tool_client::deployment::Deployment;
use idem_tool_client::dialer::{describe, is_denied, is_refused, normalize};
use idem_tool_client::survey::Info;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::exit::{Error, Exit, Result};
use crate::health::discovery_obstacle;
use crate::output::{Output, note, or_unknown};

/// If idemctl dies during the pause, A's writes wait this long.
const PAUSE: Duration = Duration::from_secs(3);
/// Writes wait for these polls.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A shorter wait is not reported, because every switch has a moment in which each server refuses the other's link.
const USUAL_WAIT: Duration = Duration::from_millis(500);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

const SEE_STATUS: &str = "`idemctl status` with both addresses names the next step";

pub(super) async fn switch(deployment: &mut Deployment, to: &str, out: Output) -> Result<Exit> {
    let to = normalize(to, "--to")?;
    let successor: Address = to
        .parse()
        .map_err(|error| Error::wrong_flag(format!("--to must be HOST:PORT: {error}")))?;
    let mut new = Server::connect(deployment, &to).await?;
    let mut old = match new.info.upstream() {
        Some(address) => Some(Server::connect(deployment, &address).await?),
        None => None,
    };
    require_no_other_primary(deployment, old.as_ref().unwrap_or(&new)).await?;
    if let Some(old) = &mut old {
        if old.info.is_serving() {
            check_successor(deployment, old, &mut new).await?;
            demote(old, &mut new, &successor).await?;
        }
        promote(deployment, old, &mut new).await?;
    }
    let epoch = new.info.wal_epoch;
    out.print(
        &json!({ "primary": to, "epoch": epoch }),
        format!("{to} is the primary of epoch {}", or_unknown(epoch)),
    )?;
    if new.info.cluster_name.is_none() {
        note(format!(
            "{to} does not name itself as the primary to clients, so give them its address"
        ));
    }
    if new.info.replicaof_is_set == Some(true) {
        note(format!(
            "{to} was started with replicaof, so its next start would be refused; {SEE_STATUS}"
        ));
    }
    if let Some(old) = &mut old {
        old.wait_until(deployment, follows).await?;
        new.wait_until(deployment, counts_a_replica).await?;
    }
    Ok(Exit::Fine)
}

/// A switch cannot mend two primaries, and its success would hide them.
async fn require_no_other_primary(deployment: &mut Deployment, expected: &Server) -> Result<()> {
    let survey = deployment.reach().await?;
    let is_other = |info: &Info| info.run_id.is_none() || info.run_id != expected.info.run_id;
    match survey.primaries().into_iter().find(|(_, info)| is_other(info)) {
        None => Ok(()),
        Some((other, _)) => Err(Error::unresolved(format!(
            "{} is a primary, and --to does not name its replica; nothing was changed. Check both servers with `idemctl status`",
            other.address
        ))),
    }
}

/// Finds the reasons for which the pair would not serve after step 2, while A still serves, and waits until B is close behind.
async fn check_successor(deployment: &Deployment, old: &Server, new: &mut Server) -> Result<()> {
    let end = old.info.wal_lsn;
    let has_caught_up = |info: &Info| {
        follows(info)?;
        match end.is_some() && info.wal_synced_lsn >= end {
            true => Ok(()),
            false => Err("is behind its primary".to_owned()),
        }
    };
    new.wait_until(deployment, has_caught_up)
        .await
        .map_err(|error| error.and("Nothing was changed"))?;
    if new.info.is_demoted() {
        return Err(Error::unresolved(format!(
            "{} has the node id of its primary, because its directory is a copy; nothing was changed. See \"Start a server empty\" in replication.md",
            new.address
        )));
    }
    if let Some(reason) = discovery_obstacle(&old.info, &new.info) {
        return Err(Error::unresolved(format!(
            "clients would not find {}, which {reason}; nothing was changed",
            new.address
        )));
    }
    if old.info.wal_format < new.info.wal_format {
        return Err(Error::unresolved(format!(
            "{} has an older log format, so it could not follow its successor; nothing was changed. Upgrade it with a restart first",
            old.address
        )));
    }
    if new.info.primaryauth_is_set == Some(true) && old.info.primaryauth_is_set == Some(false) {
        return Err(Error::unresolved(format!(
            "{} has no primaryauth, so it could not follow its successor; nothing was changed",
            old.address
        )));
    }
    if let Some(db) = old.info.databases().max() {
        // A replica stores any database, but as a primary it could neither serve one above its limit nor restart.
        if new
            .send(redis::cmd("SELECT").arg(db))
            .await
            .is_err_and(|error| is_refused(&error))
        {
            return Err(Error::unresolved(format!(
                "{} cannot serve the database {db}; nothing was changed. Raise its option `databases`",
                new.address
            )));
        }
    }
    // No log has this position, so the command only tests the user's rules.
    match new.send(&promotion("none")).await {
        Err(error) if !is_refused(&error) => Err(new.failed(&error)),
        _ => Ok(()),
    }
}

/// Steps 1 and 2.
async fn demote(old: &mut Server, new: &mut Server, successor: &Address) -> Result<()> {
    let mut pause = redis::cmd("CLIENT");
    old.run(pause.arg(("PAUSE", PAUSE.as_secs() * 1000, "WRITE")))
        .await?;
    let demoted = demote_when_equal(old, new, successor).await;
    if demoted.is_err() {
        // The pause also ends by itself, and the first error tells more.
        let _ = old.send(&unpause()).await;
    }
    demoted
}

async fn demote_when_equal(old: &mut Server, new: &mut Server, successor: &Address) -> Result<()> {
    let pause_end = Instant::now() + PAUSE;
    let mut obstacle = format!("{} has not synced its log", new.address);
    while Instant::now() < pause_end {
        new.refresh().await?;
        if let Some(position) = synced_position(&new.info) {
            let mut demotion = redis::cmd("REPLICAOF");
            demotion.arg((&successor.host, successor.port, "AT", position));
            match old.send(&demotion).await {
                Ok(()) => return Ok(()),
                Err(error) if is_refused(&error) => {
                    obstacle = format!(
                        "{} is at {position}, and {}: {}",
                        new.address,
                        old.address,
                        describe(&error)
                    );
                }
                Err(error) => return Err(old.failed(&error)),
            }
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(Error::unresolved(format!(
        "the switch has not begun within a pause of {PAUSE:?}, and no role was changed; check the replica's disk and link. {obstacle}"
    )))
}

/// Steps 3 and 4.
async fn promote(deployment: &Deployment, old: &mut Server, new: &mut Server) -> Result<()> {
    old.refresh().await?;
    new.refresh().await?;
    let position = final_position(&old.info, &new.info, &new.address).map_err(|reason| {
        Error::unresolved(format!(
            "{} was not promoted, because its primary {} {reason}",
            new.address, old.address
        ))
    })?;
    let promotion = promotion(position);
    old.run(&unpause()).await?;
    new.run(&promotion).await?;
    let is_primary = |info: &Info| match info.is_serving() {
        true => Ok(()),
        false => Err("has not begun its epoch".to_owned()),
    };
    new.wait_until(deployment, is_primary).await
}

/// The proof for step 4. The error continues a sentence about A.
fn final_position<'a>(old: &'a Info, new: &Info, to: &str) -> std::result::Result<&'a str, String> {
    let (Some(successor), Some(position)) = (old.upstream(), old.wal_position.as_deref()) else {
        return Err("is not demoted; run the command again".to_owned());
    };
    if successor != to {
        Err(format!(
            "is a replica of {successor}; to finish a switch to that server, pass --to {successor}"
        ))
    } else if !old.is_demoted() || new.is_demoted() {
        Err(format!(
            "was not the last primary; pass --to with its address to finish a switch to it, or else {SEE_STATUS}"
        ))
    } else if new.wal_position.as_deref() != Some(position) {
        Err(format!(
            "has another log, so a promotion could lose writes; {SEE_STATUS}"
        ))
    } else {
        Ok(position)
    }
}

fn synced_position(info: &Info) -> Option<&str> {
    let is_synced = !info.is_loading() && info.wal_synced_lsn? == info.wal_lsn?;
    info.wal_position.as_deref().filter(|_| is_synced)
}

fn follows(replica: &Info) -> std::result::Result<(), String> {
    match replica.master_link_error.as_deref() {
        _ if replica.is_linked() => Ok(()),
        None | Some("") => Err("has no link to its primary yet".to_owned()),
        Some(reason) => Err(format!("does not follow its primary: {reason}")),
    }
}

/// The new primary accepts commands from then on. Further replicas need the operator.
fn counts_a_replica(primary: &Info) -> std::result::Result<(), String> {
    let counts = primary.sync_replicas_missing.zip(primary.sync_replicas);
    match counts.is_some_and(|(missing, required)| missing < required.max(1)) {
        true => Ok(()),
        false => Err("has no ack from the old primary yet, so it answers NOREPLICAS".to_owned()),
    }
}

fn promotion(position: &str) -> Cmd {
    redis::cmd("REPLICAOF").arg(("NO", "ONE", "AT", position)).clone()
}

fn unpause() -> Cmd {
    redis::cmd("CLIENT").arg("UNPAUSE").clone()
}

/// One connection, so that all answers come from one process. A restart ends the run.
struct Server {
    address: String,
    connection: MultiplexedConnection,
    /// The last answer.
    info: Info,
}

impl Server {
    /// Returns when the server is a primary, or a replica that names its primary.
    async fn connect(deployment: &Deployment, address: &str) -> Result<Server> {
        let connected = deployment.connect(address, RESPONSE_TIMEOUT).await;
        let (connection, info) = connected.map_err(|error| {
            Error::new(format!(
                "{address}: {}. A switch needs both servers; {SEE_STATUS}",
                describe(&error)
            ))
        })?;
        if info.is_cluster_node() {
            return Err(Error::new(format!(
                "{address} is a cluster node, and ADDR is not; correct ADDR or --to"
            )));
        }
        if !info.is_idemd() {
            return Err(Error::new(format!("{address} is not idemd; check the address")));
        }
        let mut server = Server {
            address: address.to_owned(),
            connection,
            info,
        };
        let has_role =
            |info: &Info| match !info.is_loading() && (info.is_serving() || info.upstream().is_some()) {
                true => Ok(()),
                false => Err("is loading its data, or beginning an epoch".to_owned()),
            };
        server.wait_until(deployment, has_role).await?;
        Ok(server)
    }

    /// Repeats INFO until `check` accepts it. An objection continues a sentence about this server.
    async fn wait_until(
        &mut self,
        deployment: &Deployment,
        check: impl Fn(&Info) -> std::result::Result<(), String>,
    ) -> Result<()> {
        let began = Instant::now();
        let mut wait = deployment.wait(Some(deployment.patience()));
        loop {
            self.refresh().await?;
            let Err(objection) = check(&self.info) else {
                return Ok(());
            };
            if began.elapsed() > USUAL_WAIT {
                wait.tolerate(Error::unresolved(format!("{} {objection}", self.address)))?;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn refresh(&mut self) -> Result<()> {
        let reply = redis::cmd("INFO").query_async(&mut self.connection).await;
        let text: String = reply.map_err(|error| self.failed(&error))?;
        self.info = Info::parse(&text);
        Ok(())
    }

    async fn send(&mut self, command: &Cmd) -> RedisResult<()> {
        command.exec_async(&mut self.connection).await
    }

    async fn run(&mut self, command: &Cmd) -> Result<()> {
        self.send(command).await.map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &RedisError) -> Error {
        let message = format!("{}: {}", self.address, describe(error));
        let error = match is_denied(error) {
            true => Error::new(message),
            false => Error::unresolved(message),
        };
        error.and("The switch may be unfinished, with no primary; run the same command again")
    }
}

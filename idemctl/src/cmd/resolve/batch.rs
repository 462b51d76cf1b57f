//! Applies many decisions with one round trip and one sync per shard.
//!
//! The pipeline handles only the usual reply, 1. After any other reply, [`apply`] repeats that one command: it follows a
//! moved slot, and finds out what has happened to the record.

use std::collections::BTreeMap;

use idem_client::Encryption;
use idem_client::redis::{self, Pipeline};
use idem_tool_client::primary::{Primary, Session};

use super::action::{Action, Outcome, Prepared, apply, prepare};
use crate::exit::Result;
use crate::operation::Operation;

pub(super) struct Applier<'a> {
    /// Follows a redirect to any shard.
    primary: Primary,
    /// The connections for pipelines, by the address at which the scan has found the operations.
    shards: BTreeMap<String, Primary>,
    encryption: Option<&'a Encryption>,
    is_dry_run: bool,
}

/// The commands for one database of one shard.
#[derive(Default)]
struct Group<'a> {
    pipeline: Pipeline,
    decisions: Vec<(&'a Operation, Action)>,
}

impl<'a> Applier<'a> {
    pub(super) fn new(primary: Primary, encryption: Option<&'a Encryption>, is_dry_run: bool) -> Self {
        Applier {
            primary,
            shards: BTreeMap::new(),
            encryption,
            is_dry_run,
        }
    }

    /// Appends the outcomes to `outcomes`, in any order. After an error, it has those that are known.
    pub(super) async fn apply_all<'o>(
        &mut self,
        decisions: Vec<(&'o Operation, Action)>,
        outcomes: &mut Vec<(&'o Operation, Outcome)>,
    ) -> Result<()> {
        let mut groups = BTreeMap::<_, Group<'_>>::new();
        let mut one_by_one = Vec::new();
        for (operation, action) in decisions {
            match prepare(operation, &action, self.encryption, self.is_dry_run).await {
                Prepared::Finished(outcome) => outcomes.push((operation, outcome)),
                // The outcome of EXTEND needs the new deadline.
                Prepared::Send(_) if matches!(action, Action::Postpone { .. }) => {
                    one_by_one.push((operation, action));
                }
                Prepared::Send(command) => {
                    let group = groups
                        .entry((&operation.source.address, operation.db))
                        .or_default();
                    group.pipeline.add_command(command);
                    group.decisions.push((operation, action));
                }
            }
        }
        for ((address, db), mut group) in groups {
            let accepted = self.send(address, db, group.pipeline.ignore_errors()).await?;
            for ((operation, action), is_accepted) in group.decisions.into_iter().zip(accepted) {
                match is_accepted {
                    true => outcomes.push((operation, Outcome::accepted(operation, &action))),
                    false => one_by_one.push((operation, action)),
                }
            }
        }
        for (operation, action) in one_by_one {
            let outcome = apply(&mut self.primary, operation, &action, self.encryption, false).await?;
            outcomes.push((operation, outcome));
        }
        Ok(())
    }

    /// Whether the server has replied 1, for each command.
    async fn send(&mut self, address: &str, db: u8, pipeline: &Pipeline) -> Result<Vec<bool>> {
        let primary = self
            .shards
            .entry(address.to_owned())
            .or_insert_with(|| Primary::at(self.primary.deployment.clone(), Some(address.to_owned())));
        let send_once = async |session: &mut Session| {
            let mut replies: Vec<redis::RedisResult<bool>> = session.query_pipeline(db, pipeline).await?;
            // The node is no longer the primary of these keys, so the connection must follow.
            if replies.iter().all(|reply| reply.is_err()) {
                replies.swap_remove(0)?;
            }
            Ok(Vec::from_iter(
                replies.iter().map(|reply| matches!(reply, Ok(true))),
            ))
        };
        primary.retry(send_once).await
    }
}

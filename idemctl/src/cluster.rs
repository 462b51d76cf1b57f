//! The steps that all changes of a cluster share.

use std::time::Duration;

use idem_client::redis::Cmd;
use idem_tool_client::deployment::Deployment;
use idem_tool_client::dialer::{describe, is_denied};
use idem_tool_client::survey::Survey;

use crate::exit::{Error, Result};
use crate::output::note;

/// The server answers a change of the voters within 30 seconds.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(35);

/// Surveys the cluster at ADDR. If ADDR names several shards, narrows `deployment` to the one that has `node`.
pub(crate) async fn one_cluster(deployment: &mut Deployment, node: Option<&str>) -> Result<Survey> {
    let survey = deployment.reach().await?;
    if survey.other_shards.is_empty() {
        return Ok(survey);
    }
    let shard = survey
        .shards()
        .find(|shard| node.is_some_and(|node| shard.voter(node).is_ok()));
    let shard = shard.ok_or_else(|| {
        Error::new("ADDR names several shards, and the command names no voter of one; give only addresses of the shard in question")
    })?;
    *deployment = deployment.of_shard(shard.nodes.iter().map(|node| node.dialed.clone()).collect());
    deployment.reach().await
}

/// Like [`one_cluster`], with a primary. Fails if no node answers, or if the primary is not a cluster node.
pub(crate) async fn cluster_with_primary(deployment: &mut Deployment, node: Option<&str>) -> Result<Survey> {
    let mut survey = one_cluster(deployment, node).await?;
    if survey.primary().is_none() {
        let with_primary = |survey: Survey| survey.require_primary().map(drop).map(|()| survey.clone());
        survey = deployment
            .wait_for(Some(deployment.patience()), with_primary)
            .await?;
    }
    if !survey.require_primary()?.1.is_cluster_node() {
        return Err(Error::new(
            "the server is not a cluster node; outside a cluster, `walctl init --replicaof` prepares a replica. With shards, ADDR must be a node of the shard in question",
        ));
    }
    Ok(survey)
}

/// Sends a change once. After a lost reply, the caller's next surveys show the outcome.
pub(crate) async fn change(deployment: &Deployment, address: &str, command: &Cmd) -> Result<()> {
    let failed = |error| Error::new(format!("{address}: {}", describe(&error)));
    let (mut connection, _) = deployment
        .connect(address, CHANGE_TIMEOUT)
        .await
        .map_err(failed)?;
    note(format!("waiting: {address} makes the change"));
    match command.exec_async(&mut connection).await {
        Err(error) if is_denied(&error) => Err(failed(error)),
        Err(error) if error.code().is_some() => {
            Err(Error::unresolved(format!("{address}: {}", describe(&error))))
        }
        _ => Ok(()),
    }
}

//! `idemctl nodes add` and `idemctl nodes remove`.

use std::time::Duration;

use idem_client::redis::{self, Cmd};
use serde_json::json;

use crate::deployment::{Deployment, Target};
use crate::dialer::{describe, is_denied, normalize};
use crate::exit::{Error, Exit, Result};
use crate::output::{Output, note};
use crate::survey::Survey;

/// The server answers a change of the voters within 30 seconds.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(35);

#[derive(Debug, clap::Args)]
pub(crate) struct AddArgs {
    #[command(flatten)]
    target: Target,
    /// The address that the new node announces, as HOST:PORT or HOST:PORT@PEER_PORT.
    #[arg(help_heading = None::<&str>)]
    node: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RemoveArgs {
    #[command(flatten)]
    target: Target,
    /// The voter's address, or at least 8 digits of its id.
    #[arg(help_heading = None::<&str>)]
    node: String,
}

pub(crate) async fn add(args: AddArgs, out: Output) -> Result<Exit> {
    let (address, peer_port) = args.node.split_at(args.node.find('@').unwrap_or(args.node.len()));
    let (address, mut deployment) = (normalize(address, "NODE")?, Deployment::new(&args.target)?);
    let survey = cluster_with_primary(&mut deployment).await?;
    if !survey.voters.iter().any(|voter| voter.address == address) {
        let mut command = redis::cmd("NODES");
        command.arg("ADD").arg(format!("{address}{peer_port}"));
        change(&deployment, &survey.require_primary()?.0.dialed, &command).await?;
    }
    note(format!("waiting until {address} has caught up"));
    let has_caught_up = |survey: Survey| {
        let mut nodes = survey
            .answering()
            .filter(|(node, info)| node.address == address && info.is("cluster_state", "ok"));
        let id = nodes.find_map(|(node, _)| Some(node.voter.as_ref()?.id.clone()));
        id.ok_or_else(|| {
            Error::unresolved(format!(
                "{address} has not caught up in time; run `idemctl status`"
            ))
        })
    };
    let id = deployment.wait_for(deployment.timeout, has_caught_up).await?;
    out.print(
        &json!({ "added": address, "id": id }),
        format!("{address} is a voter with the id {id}"),
    )?;
    Ok(Exit::Fine)
}

pub(crate) async fn remove(args: RemoveArgs, out: Output) -> Result<Exit> {
    let mut deployment = Deployment::new(&args.target)?;
    let survey = cluster_with_primary(&mut deployment).await?;
    let (voter, (primary, info)) = (survey.voter(&args.node)?, survey.require_primary()?);
    let (address, id) = (&voter.address, &voter.id);
    if info.is("cluster_node_id", id) {
        return Err(Error::unresolved(format!(
            "{address} is the primary; run `idemctl failover` first"
        )));
    }
    change(
        &deployment,
        &primary.dialed,
        redis::cmd("NODES").arg("REMOVE").arg(id),
    )
    .await?;
    let voters_left = |survey: Survey| {
        let is_gone = survey.primary().is_some() && !survey.voters.iter().any(|voter| voter.id == *id);
        let error = || Error::unresolved(format!("{address} is still a voter; run `idemctl status`"));
        is_gone.then_some(survey.voters.len()).ok_or_else(error)
    };
    let voters = deployment
        .wait_for(Some(deployment.patience()), voters_left)
        .await?;
    let text = format!("{address} is removed, and {voters} voters remain; stop its process");
    out.print(&json!({ "removed": address, "id": id, "voters": voters }), text)?;
    Ok(Exit::Fine)
}

/// A survey with a primary. Fails at once if no node answers, or if the primary is not a cluster node.
pub(super) async fn cluster_with_primary(deployment: &mut Deployment) -> Result<Survey> {
    let mut survey = deployment.survey().await?;
    if survey.primary().is_none() {
        let with_primary = |survey: Survey| survey.require_primary().map(drop).map(|()| survey.clone());
        survey = deployment
            .wait_for(Some(deployment.patience()), with_primary)
            .await?;
    }
    if !survey.require_primary()?.1.is_cluster_node() {
        return Err(Error::new(
            "the server is not a cluster node; outside a cluster, use REPLICAOF",
        ));
    }
    Ok(survey)
}

/// Sends a change once. After a lost reply, the caller's next surveys show the outcome.
pub(super) async fn change(deployment: &Deployment, address: &str, command: &Cmd) -> Result<()> {
    let failed = |error| Error::new(format!("{address}: {}", describe(&error)));
    let mut connection = deployment
        .dialer
        .connect(address, CHANGE_TIMEOUT)
        .await
        .map_err(failed)?;
    match command.exec_async(&mut connection).await {
        Err(error) if is_denied(&error) => Err(failed(error)),
        Err(error) if error.code().is_some() => {
            Err(Error::unresolved(format!("{address}: {}", describe(&error))))
        }
        _ => Ok(()),
    }
}

//! `idemctl nodes add` and `idemctl nodes remove`.

use idem_client::redis;
use idem_tool_client::deployment::{Deployment, Target};
use idem_tool_client::dialer::normalize;
use idem_tool_client::survey::Survey;
use serde_json::json;

use crate::cluster::{change, cluster_with_primary};
use crate::exit::{Error, Exit, Result};
use crate::output::{IDEMCTL, Output};

const ADD_HELP: &str = "\
The new node becomes a voter, which means that it takes part in the election of the primary. If the command is interrupted, run \
it again.

Example:
  idemctl nodes add 10.0.0.1:6379 10.0.0.4:6379";

#[derive(Debug, clap::Args)]
#[command(after_help = ADD_HELP)]
pub(crate) struct AddArgs {
    #[command(flatten)]
    target: Target,
    /// The address that the new node announces, as HOST:PORT or HOST:PORT@PEER_PORT.
    #[arg(help_heading = None::<&str>)]
    node: String,
}

const REMOVE_HELP: &str = "\
idemctl refuses to remove the primary, so run `idemctl failover` first if NODE is the primary. Stop the node's process \
afterwards.

Example:
  idemctl nodes remove 10.0.0.1:6379 10.0.0.3:6379";

#[derive(Debug, clap::Args)]
#[command(after_help = REMOVE_HELP)]
pub(crate) struct RemoveArgs {
    #[command(flatten)]
    target: Target,
    /// The node's address, or at least 8 digits of its id.
    #[arg(help_heading = None::<&str>)]
    node: String,
}

pub(crate) async fn add(args: AddArgs, out: Output) -> Result<Exit> {
    let (address, peer_port) = args.node.split_at(args.node.find('@').unwrap_or(args.node.len()));
    let address = normalize(address, "NODE")?;
    let mut deployment = Deployment::new(&args.target, IDEMCTL)?;
    let survey = cluster_with_primary(&mut deployment, Some(&address)).await?;
    if !survey.voters.iter().any(|voter| voter.address == address) {
        let mut command = redis::cmd("NODES");
        command.arg("ADD").arg(format!("{address}{peer_port}"));
        change(&deployment, &survey.require_primary()?.0.dialed, &command).await?;
    }
    let has_caught_up = |survey: Survey| {
        let mut nodes = survey
            .answering()
            .filter(|(node, info)| node.address == address && info.is_working());
        let id = nodes.find_map(|(node, _)| Some(node.voter.as_ref()?.id.clone()));
        id.ok_or_else(|| {
            let node = survey.nodes.iter().find(|node| node.address == address);
            let state = node.map_or("it is no voter yet", |node| match &node.info {
                Ok(info) => info.cluster_state.as_deref().unwrap_or("loading"),
                Err(failure) => &failure.text,
            });
            Error::unresolved(format!(
                "{address} has not caught up ({state}); `idemctl status` has the details"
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
    let mut deployment = Deployment::new(&args.target, IDEMCTL)?;
    let survey = cluster_with_primary(&mut deployment, Some(&args.node)).await?;
    let voter = survey.voter(&args.node)?;
    let (primary, info) = survey.require_primary()?;
    let address = &voter.address;
    let id = &voter.id;
    if info.cluster_node_id.as_ref() == Some(id) {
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

//! `idemctl failover`: makes another member of a cluster the primary. [`pair`] does that for a replica outside a cluster.

mod pair;

use idem_client::redis;
use idem_protocol::Address;
use idem_tool_client::deployment::{Deployment, Target};
use idem_tool_client::survey::Survey;
use serde_json::json;

use crate::cluster::{change, cluster_with_primary, one_cluster};
use crate::exit::{Error, Exit, Result};
use crate::health::between_nodes;
use crate::output::{IDEMCTL, Output, note, or_unknown};

const HELP: &str = "\
Use this command before planned work on the primary's machine. In a cluster, it needs no flag.

Outside a cluster, --to names a replica by the address at which both idemctl and the primary reach it. The two servers swap \
their roles without a loss, and the horizon stays. If the command is interrupted, run it again.

Examples:
  idemctl failover 10.0.0.1:6379
  idemctl failover 10.0.0.1:6379 --to 10.0.0.2:6379";

#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub(crate) struct Args {
    /// The new primary, by its address or id. In a cluster, the default is the most current healthy member.
    #[arg(long, value_name = "NODE")]
    to: Option<String>,
    /// Make a restarted member the primary although it waits for another member. This can lose acknowledged writes.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    target: Target,
}

pub(crate) async fn run(args: Args, out: Output) -> Result<Exit> {
    let mut deployment = Deployment::new(&args.target, IDEMCTL)?;
    if is_outside_cluster(&mut deployment).await? {
        return match (&args.to, args.force) {
            (Some(to), false) => pair::switch(&mut deployment, to, out).await,
            (None, false) => Err(Error::new(
                "the server is not a cluster node, so name its replica with --to HOST:PORT; `idemctl status` lists the replicas",
            )),
            (_, true) => Err(Error::new(
                "--force needs a cluster; if the primary of a pair is lost, `idemctl status` with both addresses names the steps",
            )),
        };
    }
    let survey = if args.force {
        one_cluster(&mut deployment, args.to.as_deref()).await?
    } else {
        cluster_with_primary(&mut deployment, args.to.as_deref()).await?
    };
    // A rolling restart needs a failover between nodes that differ, so this is no error.
    for difference in between_nodes(&[&survey]) {
        note(format!(
            "clients may notice the failover. {} {}",
            difference.cause, difference.next
        ));
    }
    let mut wanted = args
        .to
        .map(|name| survey.voter(&name).map(|voter| voter.address.clone()))
        .transpose()?;
    let mut command = redis::cmd("FAILOVER");
    let old = survey.primary().map(|(node, _)| node.address.clone());
    if args.force {
        let (address, dialed) = waiting_member(&survey, wanted.as_deref())?;
        change(&deployment, &dialed, command.arg("FORCE")).await?;
        wanted = Some(address);
    } else if wanted != old {
        if let Some(wanted) = &wanted {
            let Address { host, port } = wanted.parse().map_err(Error::context(wanted))?;
            command.arg(("TO", host, port));
        }
        change(&deployment, &survey.require_primary()?.0.dialed, &command).await?;
    }
    let is_new = |address: &String| {
        wanted
            .as_ref()
            .map_or(Some(address) != old.as_ref(), |wanted| wanted == address)
    };
    let new_primary = |survey: Survey| {
        let primary = survey
            .primary()
            .filter(|(node, info)| is_new(&node.address) && info.is_working());
        let primary = primary.map(|(node, info)| (node.address.clone(), info.cluster_epoch));
        primary.ok_or_else(|| {
            Error::unresolved("the failover has not finished; `idemctl status` shows the nodes")
        })
    };
    let (primary, epoch) = deployment
        .wait_for(Some(deployment.patience()), new_primary)
        .await?;
    out.print(
        &json!({ "primary": primary, "epoch": epoch }),
        format!("{primary} is the primary of epoch {}", or_unknown(epoch)),
    )?;
    Ok(Exit::Fine)
}

/// Only a server that has loaded its data can rule out that it belongs to a cluster.
async fn is_outside_cluster(deployment: &mut Deployment) -> Result<bool> {
    let judge = |survey: Survey| {
        if survey.shard_node().is_some() || survey.answering().any(|(_, info)| info.is_cluster_node()) {
            Ok(false)
        } else if survey.answering().any(|(_, info)| !info.is_loading()) {
            Ok(true)
        } else {
            Err(Error::unresolved("the server is loading its data"))
        }
    };
    match judge(deployment.reach().await?) {
        Ok(is_outside) => Ok(is_outside),
        Err(_) => deployment.wait_for(Some(deployment.patience()), judge).await,
    }
}

/// The shown and the dialed address of the member that `--force` applies to.
fn waiting_member(survey: &Survey, wanted: Option<&str>) -> Result<(String, String)> {
    let waiting = survey.answering().filter(|(node, info)| {
        info.cluster_waits_for_member == Some(true) && wanted.is_none_or(|wanted| wanted == node.address)
    });
    match waiting.collect::<Vec<_>>()[..] {
        [(node, _)] if survey.primaries().is_empty() => Ok((node.address.clone(), node.dialed.clone())),
        _ => Err(Error::unresolved(
            "--force needs a cluster without a primary, and exactly one member that waits for another; select it with --to",
        )),
    }
}

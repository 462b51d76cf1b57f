//! The writers of a cluster.
//!
//! Each node has three writers that never move to another node. Some writers therefore stay connected to a replaced
//! primary, while others reach the new one as soon as it accepts commands.
//!
//! One of the three only writes new keys. A read blocks on a primary that is cut off, so the other two would rarely test
//! whether that primary still acknowledges writes.

use std::time::Duration;

use super::deployment::Cluster;
use crate::model::{Keys, Workload};
use crate::nodes::Node;
use crate::writers::{Role, Writers};

impl Writers {
    /// Starts the writers of a cluster and waits for their first completions.
    #[track_caller]
    pub fn start(cluster: &Cluster) -> Writers {
        Writers::on(&cluster.nodes, Writers::KEYS)
    }

    /// Like [`Writers::start`], for any nodes of which one is the primary, and for these kinds of keys.
    #[track_caller]
    pub fn on(nodes: &[Node], keys: &[Keys]) -> Writers {
        let roles = (0..9).zip(nodes.iter().cycle()).map(|(index, node)| Role {
            nodes: vec![node.address],
            options: node.options.clone(),
            pause: Duration::from_millis(15),
            only_writes: index < 3,
        });
        Writers::spawn(roles.collect(), Workload::new(keys), nodes[0].dir.seed())
    }

    /// Starts three writers per node that send only `workload`. Their pauses limit the primary to 150 commands a second.
    #[track_caller]
    pub fn steady(cluster: &Cluster, workload: Workload, seed: u64) -> Writers {
        let roles = cluster.nodes.iter().cycle().take(9).map(|node| Role {
            nodes: vec![node.address],
            options: node.options.clone(),
            pause: Duration::from_millis(60),
            only_writes: false,
        });
        Writers::spawn(roles.collect(), workload, seed)
    }

    /// Ends a test: waits until the cluster is whole, checks every reply against the primary, and compares the nodes.
    #[track_caller]
    pub fn finish(self, cluster: &Cluster) {
        cluster.freeze_roles();
        self.advance();
        self.stop().check(&mut cluster[cluster.primary()].client());
        cluster.stop_and_compare();
    }
}

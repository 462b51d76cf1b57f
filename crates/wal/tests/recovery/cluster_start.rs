//! The start of a cluster node, interrupted at every operation.

use idem_protocol::control::Role;
use idem_protocol::{Lsn, UnixMs};
use idem_wal::recovery::{OpenParams, Row, create_cluster_log};
use idem_wal::storage::sim::SimDisk;

use crate::node::{Node, Recovered, SEGMENT_BYTES, Syncs, entropy, verify_disk};

#[test]
fn a_new_log_is_empty_or_absent_after_a_crash() {
    for operations in 0.. {
        let disk = SimDisk::new();
        let params = OpenParams {
            now: UnixMs::ZERO,
            segment_bytes: SEGMENT_BYTES,
            entropy: entropy(1),
        };
        disk.crash_after(operations);
        let is_created = create_cluster_log(&disk.storage(), params, |_| ()).is_ok();
        disk.power_loss_seeded(operations);
        if is_created || verify_disk(&disk, &mut Recovered::default()).row != Row::New {
            let node = Node::start(&disk, Syncs::EachGroup, 2).unwrap();
            assert_eq!(
                (node.control.read().role, node.batch.appended()),
                (Role::ClusterNode, Lsn::ZERO)
            );
        }
        if is_created {
            break;
        }
    }
}

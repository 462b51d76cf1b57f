//! The start of a cluster node, interrupted at every operation.

use idem_protocol::control::{PENDING_UNPROVEN, Role};
use idem_protocol::{Lsn, UnixMs};
use idem_wal::recovery::{OpenParams, Row, create_cluster_log};
use idem_wal::storage::Dir;
use idem_wal::storage::sim::SimDisk;

use crate::logs::{log, newest, set_control, used};
use crate::node::{Node, Policy, Recovered, SEGMENT_BYTES, entropy, verify_disk};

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
            let node = Node::start(&disk, Policy::Always, 2).unwrap();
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

#[test]
fn an_unproven_tail_is_noted_before_it_is_erased() {
    let (disk, _) = log(false);
    set_control(&disk, |control| control.role = Role::ClusterNode);
    disk.overwrite(Dir::Wal, &newest(&disk), used(&disk), b"junk");
    let image = disk.image();
    for operations in 0.. {
        disk.restore(&image);
        disk.crash_after(operations);
        let has_started = Node::start(&disk, Policy::Always, 1).is_ok();
        disk.power_loss_seeded(operations);
        let node = Node::start(&disk, Policy::Always, 2).unwrap();
        assert_eq!(
            node.control.read().pending_change,
            PENDING_UNPROVEN,
            "{operations}"
        );
        if has_started {
            break;
        }
    }
}

//! A replica's segments and snapshots carry the epoch of its log, not the epoch in which its process started.

use idem_testsuite::files;
use idem_testsuite::wait::wait_until;

use crate::replication::fixture::{asynchronous, pair_with, stop_and_compare, write_kib};

#[test]
fn a_replica_knows_a_received_epoch_after_its_record_is_removed() {
    let (mut primary, mut replica) = pair_with(asynchronous());
    assert_eq!(replica.ask("CONFIG SET wal-keep-bytes 0"), "OK");
    primary.kill_and_start();
    let first_segment = files::segments(&replica.data).remove(0);
    wait_until("the replica removes the segment with the EpochStart", || {
        write_kib(&primary, 512);
        replica.catch_up(&primary);
        assert_eq!(replica.ask("SAVE"), "OK");
        !first_segment.exists()
    });
    replica.kill_and_start();
    assert_eq!(replica.server().ready().epoch, 2);
    replica.catch_up(&primary);
    assert_eq!(primary.number("sync_full"), 0);
    stop_and_compare(&primary, &replica);
}

//! `walctl archive` on a cluster node.

use idem_testsuite::cluster::{Cluster, Timeouts};
use idem_testsuite::nodes::{options, send, write_kib};
use idem_testsuite::wait::wait_until;
use idem_testsuite::walctl;

use super::{assert_no_server_starts, check};

#[test]
fn an_archive_continues_after_its_node_has_truncated_uncommitted_records() {
    let mut cluster = Cluster::three(&Timeouts::QUICK.add_to(options()));
    let old = cluster.settle();
    let (data, store) = (cluster[old].data.clone(), cluster[old].dir.path().join("store"));
    let archive = || walctl::run("archive", &data, &["--into", &store.to_string_lossy()]);
    let has = |key| !walctl::dump(&store, &["--key", key]).lines.is_empty();
    write_kib(&cluster[old], 768);
    assert_eq!(cluster[old].ask("IDEM committed BEGIN f o 600000"), "[acquired]");

    // The uncommitted tail reaches into a new segment.
    let (lsn, mut client) = (cluster[old].number("wal_lsn"), cluster[old].client());
    cluster
        .others(old)
        .into_iter()
        .for_each(|index| cluster[index].pause());
    send(&mut client, "IDEM tail BEGIN f o 600000");
    client.send(&[b"SET", b"large", &vec![b'v'; 512 << 10]]).unwrap();
    wait_until("the primary has synced the tail", || {
        cluster[old].number("wal_synced_lsn") > lsn + (512 << 10)
    });
    wait_until("the archive has the committed record", || {
        archive().code == 0 && has("committed")
    });
    cluster.kill_together(0..3);
    assert_eq!(archive().code, 0);
    assert!(!has("tail"));

    cluster
        .others(old)
        .into_iter()
        .for_each(|index| cluster[index].start());
    wait_until("the other nodes commit a record", || {
        cluster[cluster.primary()].try_ask("SET later 1").as_deref() == Some("OK")
    });
    cluster[old].start();
    cluster.settle();
    wait_until("the archive has the new record", || {
        let output = archive();
        assert_eq!(output.code, 0, "{output:?}");
        has("later")
    });
    assert_eq!(check(&store, "5m"), 0);
    assert_no_server_starts(&store);

    // A replaced node has a new id and other segments, but the same records.
    cluster[old].stop();
    cluster[old].wipe();
    cluster[old].start();
    cluster.wait_until_whole();
    wait_until("the archive continues", || archive().code == 0);
    assert_eq!(check(&store, "5m"), 0);
}

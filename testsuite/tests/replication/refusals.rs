//! A replica keeps its data when the wrong server answers at its primary's address.

use idem_testsuite::files;

use crate::replication::fixture::{
    Node, asynchronous, options, pair, pair_with, stop_and_compare, write_kib,
};

#[test]
fn an_empty_or_foreign_primary_wipes_nothing() {
    for foreign_kib in [0, 64] {
        let (mut primary, mut replica) = pair();
        primary.ask("SET k v");
        replica.catch_up(&primary);
        let foreign = Node::primary(options());
        write_kib(&foreign, foreign_kib);
        foreign.stop();
        primary.data = foreign.data.clone();
        primary.kill_and_start();
        replica.wait_for_link_error("cluster");
        assert_eq!(replica.ask("GET k; DBSIZE"), "v; :1");

        // Neither the command nor a restart overrides the refusal.
        replica.follow(primary.address);
        replica.kill_and_start();
        replica.wait_for_link_error("cluster");
        assert_eq!(replica.ask("GET k; DBSIZE"), "v; :1");
        // An operator would consider a listed replica for promotion.
        assert_eq!(primary.try_info("slave0"), None);
        assert_eq!(replica.number("slave_priority"), 0);
        assert_eq!(primary.number("sync_full"), 0);

        primary.data = primary.dir.data();
        primary.kill_and_start();
        stop_and_compare(&primary, &replica);
        assert!(replica.diverged().is_empty());
    }
}

#[test]
fn a_node_without_client_records_joins_another_cluster() {
    let (primary, node) = (Node::primary(options()), Node::primary(options()));
    primary.ask("SET k v");
    node.follow(primary.address);
    stop_and_compare(&primary, &node);
}

/// Both logs reach the same lsn in epochs with the same number. Only the nonces and the contents differ.
#[test]
fn a_primary_from_an_old_backup_is_not_followed() {
    let (mut primary, mut replica) = pair_with(asynchronous());
    primary.stop();
    let backup = files::tree(&primary.data);
    primary.start();
    primary.ask("SET k old");
    replica.catch_up(&primary);
    primary.stop();
    files::restore(&primary.data, &backup);
    primary.start();
    primary.ask("SET k new");
    assert_eq!(
        primary.info("master_repl_offset"),
        replica.info("slave_repl_offset")
    );
    replica.wait_for_link_error("is ahead");
    replica.kill_and_start();
    replica.wait_for_link_error("is ahead");
    assert_eq!(replica.ask("GET k"), "old");
}

#[test]
fn a_replica_answers_another_replica_with_the_address_of_its_primary() {
    let (primary, replica) = pair();
    let third = Node::replica(primary.address, options());
    third.follow(replica.address);
    third.wait_for_link_error(&primary.address.to_string());
    assert_eq!(replica.number("connected_slaves"), 0);
    third.follow(primary.address);
    stop_and_compare(&primary, &third);
}

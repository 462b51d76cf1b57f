//! Proves that the tests catch a replica that does not check epochs.

use idem_testsuite::process::IdemdOptions;
use idem_testsuite::process::binaries::sabotaged_idemd;

use crate::replication::fixture::{Node, Proxy, asynchronous, stop_and_compare};

/// Whether the replica applies a valid record that a primary of another epoch sends.
fn applies_data_of_another_epoch(build: IdemdOptions) -> bool {
    let primary = Node::primary(asynchronous());
    let proxy = Proxy::to(primary.address);
    let replica = Node::replica(proxy.address, build.busy().small_files());
    replica.catch_up(&primary);
    proxy.cut(
        || assert_eq!(primary.ask("SET k v"), "OK"),
        |mut chunk| {
            chunk.epoch.nonce ^= 1;
            chunk.encode()
        },
    );
    replica.wait_for("master_link_status", "down");
    let is_applied = replica.ask("GET k") == "v";
    proxy.resume();
    stop_and_compare(&primary, &replica);
    is_applied
}

#[test]
fn a_follower_that_ignores_the_epoch_is_caught() {
    assert!(!applies_data_of_another_epoch(IdemdOptions::default()));
    let build = IdemdOptions::for_binary(sabotaged_idemd());
    assert!(
        !applies_data_of_another_epoch(build.clone()),
        "no bug is selected"
    );
    assert!(applies_data_of_another_epoch(
        build.env("IDEM_SABOTAGE", "follower-ignores-epoch")
    ));
}

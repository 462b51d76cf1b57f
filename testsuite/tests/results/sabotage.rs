//! Builds that publish a snapshot before its result files are synced, or remove a listed file, must be caught.

use idem_testsuite::nodes::Node;
use idem_testsuite::process::IdemdOptions;
use idem_testsuite::process::binaries::sabotaged_idemd;
use idem_testsuite::process::loopfs::LossyDisk;
use idem_testsuite::require::skip;
use idem_testsuite::wait::wait_until;

use crate::results::support::*;

/// `loses` must be false without the bug, and true with it.
fn check_caught(bug: &str, loses: impl Fn(Node) -> Option<bool>) {
    for selected in ["", bug] {
        let options = IdemdOptions::for_binary(sabotaged_idemd()).small_files();
        let Some(lost) = loses(Node::new("sabotage", options.env("IDEM_SABOTAGE", selected))) else {
            return;
        };
        assert_eq!(lost, !selected.is_empty(), "IDEM_SABOTAGE={selected}");
    }
}

#[test]
fn a_snapshot_before_the_sync_of_its_result_files_is_caught() {
    check_caught("no-result-sync", |mut node| {
        let disk = LossyDisk::new(node.dir.path(), 64 << 20)
            .map_err(|reason| skip("result-sync", &reason))
            .ok()?;
        (node.data, node.options) = (
            disk.path().join("data"),
            node.options.clone().through(disk.enter()),
        );
        node.start();
        fill(&node, 0..100);
        save_twice(&node);
        disk.cut_power();
        node.kill();
        disk.restore_power();
        node.start();
        let lost = unreadable(&mut node.client(), 0..100);
        node.kill();
        Some(!lost.is_empty())
    });
}

#[test]
fn the_removal_of_a_listed_file_is_caught() {
    check_caught("listed-result-removed", |mut node| {
        node.start();
        fill(&node, 0..1);
        assert_eq!(node.ask("SAVE"), "OK");
        let listed = result_files(&node.data).remove(0);
        fill(&node, 1..2);
        let unlisted = result_files(&node.data)
            .into_iter()
            .find(|file| *file != listed)
            .expect("a spill after a snapshot begins a new file");
        assert_eq!(node.ask("FLUSHALL"), "OK");
        wait_until("a removal has run", || !unlisted.exists());
        Some(named_by_verify(&node.data).0 != 0)
    });
}

//! `walctl verify` beside a server that takes snapshots and removes files.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use idem_testsuite::files;
use idem_testsuite::nodes::{Node, outrun_the_log};
use idem_testsuite::process::binaries;
use idem_testsuite::wait::wait_until;
use serde_json::Value;

use crate::results::support::*;

#[test]
fn only_a_file_that_the_server_has_removed_is_excused() {
    let node = Node::primary(all_on_disk().option("scrub-interval-seconds", "0"));
    let [noisy, flipped, missing, dead] =
        [0..3000, 3000..3001, 3001..3002, 3002..3003].map(|keys| fill_file(&node, keys));
    outrun_the_log(&node);
    // The findings of the first file fill the pipe, which holds walctl back until this test reads on.
    files::overwrite(&node.data.join(&noisy), 0, &vec![0; 3_000_000]);
    files::flip(&node.data.join(&flipped), 500);
    let mut verify = Command::new(binaries::walctl())
        .args(["verify", "--json"])
        .arg(&node.data)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(verify.stdout.take().unwrap()).lines();
    let mut findings = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
    findings
        .find(|finding| finding["kind"] == "damaged_result")
        .unwrap();

    assert_eq!(node.ask("DEL op:3002"), ":1");
    wait_until("two snapshots have passed, and the dead file is gone", || {
        !node.data.join(&dead).exists()
    });
    fs::remove_file(node.data.join(&missing)).unwrap();

    let damaged = findings.filter(|finding| finding["kind"] == "damaged_result_file");
    assert_eq!(
        Vec::from_iter(damaged.map(|finding| finding["file"].clone())),
        [noisy, flipped, missing].map(|file| file.display().to_string())
    );
    assert_eq!(verify.wait().unwrap().code(), Some(4));
}

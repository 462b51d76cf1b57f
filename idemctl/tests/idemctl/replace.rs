//! `idemctl replace`.

use std::fs;

use idem_harness::nodes::{Node, options, outrun_the_log};
use idem_harness::process::Daemon;
use idem_harness::shards::{Shards, key_in};
use idem_harness::site::Site;
use idem_harness::wait::TIMEOUT;
use idem_harness::{files, walctl};

use crate::support::{check, idemctl, in_terminal, run, shell};
use crate::trap::{Fate, Matcher, Moment, Proxy};

const REPLACE: &str = "replace ADDR k --completed new";

/// Completes `key` with the result `"old"`, and writes the file `new`.
fn complete(node: &Node, key: &str) {
    fs::write(node.dir.path().join("new"), "\"new\"").unwrap();
    let commands = format!("IDEM {key} BEGIN f o 3600000; IDEM {key} COMPLETE f o '\"old\"'");
    assert_eq!(node.ask(&commands), "[acquired]; :1");
}

fn retry(node: &Node, key: &str) -> String {
    node.ask(&format!("IDEM {key} BEGIN f other 1000"))
}

#[track_caller]
fn stop_and_verify(node: &Node) {
    node.stop();
    assert_eq!(walctl::run("verify", &node.data, &["--deep"]).code, 0);
}

/// Each of these limits refuses a BEGIN after a DEL.
#[test]
fn the_record_keeps_everything_but_its_result_whatever_the_limits_for_begin() {
    let mut node = Node::primary(options().option("key-prefixes", "k=1"));
    complete(&node, "k");
    node.spill();
    node.ask("IDEM k2 BEGIN f o 3600000; CONFIG SET idem-max-ttl-ms 1000");
    let record = || {
        node.ask("IDEM k INSPECT")
            .split(" ttl_ms")
            .next()
            .unwrap()
            .to_owned()
    };
    let before = record();
    let preview = idemctl(&node, REPLACE);
    check(&preview, 1, "old result   \"old\"\n  new result   \"new\"");
    check(&preview, 1, "add --yes");
    assert_eq!(retry(&node, "k"), "[completed \"old\"]");
    for _ in 0..2 {
        check(&idemctl(&node, &format!("{REPLACE} --yes")), 0, "replaced  k");
    }
    assert_eq!(record(), before);
    node.kill_and_start();
    assert_eq!(retry(&node, "k"), "[completed \"new\"]");
    stop_and_verify(&node);
}

#[test]
fn a_refusal_leaves_the_key_as_it_was() {
    let node = Node::primary(options());
    complete(&node, "k");
    node.ask("IDEM open BEGIN f o 3600000; SET plain v");
    fs::write(node.dir.path().join("text"), "text").unwrap();
    for (arguments, code, text) in [
        ("absent --completed new", 2, "has no record"),
        ("k --completed new --db 1", 2, "has no record"),
        ("open --completed new", 2, "has no result yet"),
        ("plain --completed new", 2, "not an IDEM record"),
        ("k --completed text", 1, "not JSON"),
        ("k --completed /dev/null", 1, "is empty"),
        ("k --completed /dev/zero", 1, "more than 4194304 bytes"),
        ("k --completed new --http-status 200", 1, "HTTP adapter"),
        ("k --completed new --fingerprint g", 1, "omit --fingerprint"),
    ] {
        check(
            &idemctl(&node, &format!("replace ADDR {arguments} --yes")),
            code,
            text,
        );
    }
    for (fault, text, cure) in [
        ("CONFIG SET maxmemory 1", "OOM", "CONFIG SET maxmemory 0"),
        ("ACL SETUSER default -set", "NOPERM", "ACL SETUSER default +set"),
        (
            "ACL SETUSER default -multi",
            "NOPERM",
            "ACL SETUSER default +multi",
        ),
    ] {
        assert_eq!(node.ask(fault), "OK");
        check(&idemctl(&node, &format!("{REPLACE} --yes")), 1, text);
        assert_eq!(node.ask(cure), "OK");
    }
    assert_eq!(retry(&node, "k"), "[completed \"old\"]");
    assert_eq!(node.ask("EXISTS absent; GET plain"), ":0; v");
}

#[test]
#[ignore = "needs script"]
fn a_new_attempt_during_the_question_is_not_overwritten() {
    let node = Node::primary(options());
    complete(&node, "k");
    check(&in_terminal(&node, REPLACE, "PING", "n"), 1, "cancelled");
    check(&in_terminal(&node, REPLACE, "PING", "y"), 0, "replaced");
    let output = in_terminal(&node, REPLACE, "DEL k; IDEM k BEGIN f next 3600000", "y");
    check(&output, 2, "has changed or expired");
    assert_eq!(retry(&node, "k"), "[pending]");
}

#[test]
fn a_lost_connection_or_a_change_at_any_step_loses_no_record() {
    let node = Node::primary(options());
    let proxy = Proxy::to(node.address);
    let start = |matches, moment| {
        node.ask("DEL k");
        complete(&node, "k");
        let trap = proxy.trap(matches, moment);
        let line = format!("exec idemctl replace {} k --completed new --yes", proxy.address);
        (Daemon::start(shell(node.dir.path()).arg(line)), trap.wait())
    };
    let steps: [Matcher; 3] = [
        |command| command == "MULTI",
        |command| command.starts_with("SET"),
        |command| command == "EXEC",
    ];
    for step in steps {
        for moment in [Moment::Before, Moment::After] {
            let (tool, fate) = start(step, moment);
            assert!(retry(&node, "k").starts_with("[completed"));
            fate.send(Fate::Cut).unwrap();
            assert_eq!(
                tool.wait_exit(TIMEOUT).unwrap().code(),
                Some(0),
                "{}",
                tool.stderr()
            );
            assert_eq!(retry(&node, "k"), "[completed \"new\"]");
        }
        let (tool, fate) = start(step, Moment::Before);
        node.ask("DEL k; IDEM k BEGIN f next 3600000");
        fate.send(Fate::Delivered).unwrap();
        assert_eq!(tool.wait_exit(TIMEOUT).unwrap().code(), Some(2));
        assert_eq!(retry(&node, "k"), "[pending]");
    }
}

#[test]
fn an_unreadable_response_is_replaced_with_its_fingerprint() {
    let mut node = Node::primary(options().option("wal-keep-bytes", "0"));
    complete(&node, "k");
    node.spill();
    outrun_the_log(&node);
    let [file] = &files::result_files(&node.data)[..] else {
        panic!("one result has one file")
    };
    let offset = fs::read(file)
        .unwrap()
        .windows(3)
        .position(|bytes| bytes == b"old");
    files::flip(file, offset.unwrap() as u64);
    assert!(retry(&node, "k").starts_with("-IOERR"));
    let deadline = node.ask("PEXPIRETIME k");

    let replace = |flags| idemctl(&node, &format!("{REPLACE} --yes {flags}"));
    check(&replace(""), 1, "pass --fingerprint");
    check(&replace("--fingerprint typo --http-status 201"), 0, "unreadable");
    assert_eq!(retry(&node, "k"), "[conflict]");
    check(&replace("--fingerprint f"), 1, "needs a status");
    let output = replace("--fingerprint f --http-status 200 --content-type application/json");
    check(&output, 0, "old status   201");
    check(&output, 0, "new header   content-type: application/json");
    node.kill_and_start();
    assert!(retry(&node, "k").starts_with("[completed"));
    assert_eq!(node.ask("PEXPIRETIME k"), deadline);
    check(&idemctl(&node, "inspect ADDR k"), 0, "status       200");
    let owner = "idemd1:http-00000000000000000000000000000000@idemctl-replace:0";
    assert!(node.ask("IDEM k INSPECT").contains(owner));
}

#[test]
fn the_guides_user_and_command_reach_the_primary_of_another_shard() {
    let guide = include_str!("../../../docs/guides/correct-results.md");
    let line = |start| guide.lines().find(|line| line.starts_with(start)).unwrap();
    let site = Site::create();
    let shards = Shards::created(
        &[1, 3],
        &options().option("cluster-secret-file", &site.secret_file),
    );
    for node in shards[0].nodes().iter().chain(shards[1].nodes()) {
        assert_eq!(
            node.ask(&line("user editor").replace("user", "ACL SETUSER")),
            "OK"
        );
    }
    let key = key_in("order:", "16383");
    shards[1].cluster().wait_until_whole();
    complete(shards[1].primary(), &key);
    fs::write(site.dir.path().join("receipt.json"), "42").unwrap();
    let command = line("$ idemctl replace")
        .trim_start_matches("$ ")
        .replace("127.0.0.1:6379", &shards[0].addresses())
        .replace("payments:charge:1500", &format!("'{key}'"));
    let output = run(shell(site.dir.path())
        .env("REDISCLI_AUTH", "CHANGE-editor")
        .arg(command));
    check(&output, 0, "replaced");
    assert_eq!(retry(shards[1].primary(), &key), "[completed 42]");
    shards.stop_and_verify();
}

//! The commands that status prints work when they are pasted.
//!
//! Method: the servers need a user and a certificate. Status gets its files by relative paths in a folder whose name needs
//! quotes, and a shell in another folder runs each printed command. The test replaces only the placeholders.

use std::fs;
use std::path::{Path, PathBuf};

use idem_harness::nodes::Node;
use idem_harness::process::binaries;
use idem_harness::process::program::{self, Output};
use idem_harness::site::Site;
use idem_harness::wait::wait_until;
use serde_json::Value;

use crate::support::{abandon, check, install, run, shell};

struct Desk {
    home: PathBuf,
    elsewhere: PathBuf,
}

impl Desk {
    fn new(site: &Site) -> Desk {
        binaries::walctl();
        let [home, elsewhere] = ["Ada's files", "elsewhere"].map(|name| site.dir.path().join(name));
        fs::create_dir(&home).and(fs::create_dir(&elsewhere)).unwrap();
        let identity = &site.identity;
        for (from, name) in [
            (&identity.ca, "ca"),
            (&identity.cert, "cert"),
            (&identity.key, "key"),
        ] {
            fs::copy(from, home.join(name)).unwrap();
        }
        for (name, text) in [
            ("operator", "CHANGE-operator\n"),
            ("from-windows", "CHANGE-operator\r\n"),
            ("monitoring", "CHANGE-monitoring"),
        ] {
            fs::write(home.join(name), text).unwrap();
        }
        Desk { home, elsewhere }
    }

    fn status(&self, nodes: &[&Node], login: &str) -> Output {
        let addresses = Vec::from_iter(nodes.iter().map(|node| node.address.to_string())).join(",");
        let line = format!("idemctl status {addresses} {login} --tls --cacert ca --cert cert --key key");
        run(shell(&self.home).arg(line))
    }

    /// Waits until status prints a command with `words`, and returns that command.
    fn command(&self, nodes: &[&Node], login: &str, words: &str) -> String {
        let mut found = None;
        wait_until(&format!("status suggests {words}"), || {
            let output = self.status(nodes, login);
            let mut commands = output
                .stdout
                .lines()
                .filter_map(|line| line.trim().strip_prefix("$ "));
            found = commands.find(|command| command.contains(words)).map(String::from);
            found.is_some()
        });
        found.unwrap()
    }

    fn paste(&self, command: &str) -> Output {
        run(shell(&self.elsewhere).arg(command))
    }
}

const OPERATOR: &str = "--user operator --password-file operator";

fn pair(site: &Site) -> [Node; 2] {
    let primary = Node::primary(site.options());
    let replica = Node::replica(primary.address, site.options());
    replica.catch_up(&primary);
    [primary, replica]
}

fn word(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
#[ignore = "needs redis-cli"]
fn the_steps_after_a_lost_primary_work_with_users_and_tls() {
    let site = Site::create();
    let (desk, [mut old, mut new]) = (Desk::new(&site), pair(&site));
    new.kill();
    let alone = desk.command(&[&old], OPERATOR, "CONFIG SET sync-replicas 0");
    check(&desk.paste(&alone), 0, "OK");
    assert_eq!(
        old.ask("IDEM paid BEGIN f o 600000; IDEM paid COMPLETE f o receipt"),
        "[acquired]; :1"
    );
    old.kill();
    new.start();

    let [promote, init, merge] = ["REPLICAOF NO ONE", "walctl init", "walctl merge"]
        .map(|words| desk.command(&[&old, &new], OPERATOR, words));
    check(&desk.paste(&promote), 0, "OK");
    let aside = old.dir.path().join("aside");
    fs::rename(&old.data, &aside).unwrap();
    check(&desk.paste(&init.replace("DIR", word(&old.data))), 0, "");
    old.start();
    old.catch_up(&new);
    check(
        &desk.paste(&format!("{} --yes", merge.replace("OLD", word(&aside)))),
        0,
        "",
    );
    assert_eq!(new.ask("IDEM paid BEGIN f other 1000"), "[completed receipt]");
}

#[test]
#[ignore = "needs redis-cli"]
fn redis_cli_asks_for_a_password_that_the_shell_would_misread() {
    let site = Site::create();
    let (desk, [primary, replica]) = (Desk::new(&site), pair(&site));
    replica.kill();
    let alone = desk.command(
        &[&primary],
        "--user operator --password-file from-windows",
        "CONFIG SET",
    );
    let output = program::run(shell(&desk.elsewhere).arg(alone), b"CHANGE-operator\n");
    check(&output, 0, "OK");
    assert_eq!(primary.info("sync_replicas"), "0");
}

#[test]
fn the_commands_for_operations_work_with_users_and_tls() {
    let site = Site::create();
    let (desk, node) = (Desk::new(&site), Node::primary(site.options()));
    let command = |words| desk.command(&[&node], OPERATOR, words);
    check(&desk.paste(&(command("idemctl horizon") + " --yes")), 0, "none");

    node.ask("IDEM shop:1 BEGIN f dead 600000 HOLD 1 KEEP NAME charge");
    check(&desk.paste(&command("idemctl pending")), 0, "shop:1");
    install(&desk.elsewhere.join("ask"), "exit 1");
    let resolve = command("idemctl resolve").replace("PREFIX", "shop:");
    check(&desk.paste(&resolve.replace("PROGRAM", "./ask")), 2, "shop:1");

    let since = node.number("server_time_usec") / 1000;
    node.ask("IDEM shop:2 BEGIN f o 600000; IDEM shop:2 COMPLETE f o receipt; DEL shop:2");
    let merge = command("walctl merge").replace("TIME", &since.to_string());
    let merge = format!("{} --yes", merge.replace("SOURCE", word(&node.data)));
    check(&desk.paste(&merge), 0, "No record is missing");
    assert_eq!(node.ask("IDEM shop:2 BEGIN f other 1000"), "[completed receipt]");
}

/// A monitor's report reaches a person, who has a login of her own.
#[test]
fn a_command_names_no_user_that_may_not_run_it() {
    let site = Site::create();
    let (desk, node) = (Desk::new(&site), Node::primary(site.options()));
    node.ask("ACL SETUSER team on >CHANGE-operator ~shop:* +idem +idemscan +info +select");
    abandon(&node, ["shop:1"]);

    let monitor = "--user monitoring --password-file monitoring";
    let pending = desk.command(&[&node], monitor, "idemctl pending");
    let pending = pending.replace("--user USER", "--user operator");
    check(
        &desk.paste(&format!("REDISCLI_AUTH=CHANGE-operator {pending}")),
        0,
        "shop:1",
    );
    check(&desk.status(&[&node], monitor), 2, "the commands with USER");

    let team = "--user team --password-file operator";
    check(
        &desk.paste(&desk.command(&[&node], team, "idemctl pending")),
        0,
        "shop:1",
    );
    node.ask("IDEM shop:2 BEGIN f o 600000; DEL shop:2");
    assert!(
        desk.command(&[&node], team, "walctl merge")
            .contains("--user USER")
    );

    assert!(!desk.status(&[&node], OPERATOR).stdout.contains("USER"));
    let report = desk.status(&[&node], &format!("{monitor} --json"));
    let report: Value = serde_json::from_str(&report.stdout).unwrap();
    assert!(!report["problems"].to_string().contains("monitoring"), "{report}");
    // Status has learned the rights without a denied command.
    assert_eq!(node.ask("ACL LOG"), "[]");
}

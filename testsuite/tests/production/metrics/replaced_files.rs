//! The server notices replaced files without a signal or a command, and its metrics port reports the outcome.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use idem_testsuite::certificates::{Authority, EXPIRES_AT};
use idem_testsuite::nodes::{Node, text};
use idem_testsuite::site::Site;
use idem_testsuite::wait::wait_until;

use super::probe::{Probe, options, with_certificate};

const FAILED: &str = "idem_reload_failed";
const USERS: &str = "user admin on >admin ~* +@all\n";

/// Replaces the file as the kubelet does: the path stays, and a link to a directory changes. Returns the path.
fn mount(dir: &Path, contents: &str) -> PathBuf {
    let version = tempfile::tempdir_in(dir).unwrap().keep();
    fs::write(version.join("file"), contents).unwrap();
    symlink(version, dir.join("next")).unwrap();
    fs::rename(dir.join("next"), dir.join("data")).unwrap();
    dir.join("data/file")
}

fn wait_for_lines(node: &Node, words: &str, count: usize) {
    wait_until(words, || node.logs().matches(words).count() == count);
}

#[test]
fn an_expired_certificate_is_not_ready_until_its_successor_is_valid() {
    let site = Site::create();
    let node = Node::primary(with_certificate(&site.authority.issue_expired("node")).option("tls-port", "0"));
    let probe = Probe::of(&node);
    assert!(probe.get("/readyz").starts_with("503 certificate:"));
    assert!(probe.get("/healthz").starts_with("200"));
    assert_eq!((probe.value("idem_ready"), probe.value(FAILED)), (0.0, 0.0));

    // Time alone makes this certificate valid.
    site.authority
        .issue_timed("node", Duration::from_secs(3), Duration::from_hours(1));
    probe.wait_for("/readyz", "200");
    site.authority.issue("node");
    wait_until("the last certificate is loaded", || {
        node.number("tls_cert_expiry_time") == EXPIRES_AT
    });

    // Time alone ends this one.
    let brief = site
        .authority
        .issue_timed("brief", Duration::ZERO, Duration::from_secs(3));
    let node = Node::primary(with_certificate(&brief).option("tls-port", "0"));
    Probe::of(&node).wait_for("/readyz", "503 certificate:");
}

#[test]
fn a_cut_bundle_or_secret_is_logged_once_and_raises_the_gauge() {
    let site = Site::create();
    let options = with_certificate(&site.identity)
        .option("tls-port", "0")
        .option("shard", "yes");
    let mut node = Node::new("shard", options.option("cluster-secret-file", &site.secret_file));
    node.start();
    let probe = Probe::of(&node);
    let first = fs::read_to_string(&site.identity.ca).unwrap();
    let second = fs::read_to_string(Authority::new(site.dir.path(), "next").ca_file).unwrap();
    fs::write(&site.secret_file, "the second secret of").unwrap();
    for (count, cut) in [(1, 8), (2, second.find('\n').unwrap() + 1)] {
        fs::write(&site.identity.ca, first.clone() + &second[..cut]).unwrap();
        wait_for_lines(&node, "cannot reload the TLS certificates", count);
    }
    fs::write(&site.identity.ca, first + &second).unwrap();
    wait_for_lines(&node, "reloaded the TLS certificates", 1);
    assert_eq!(probe.value(FAILED), 1.0);
    fs::write(&site.secret_file, "the second secret of the site\n").unwrap();
    wait_for_lines(&node, "reloaded the cluster secret", 1);
    assert_eq!(probe.value(FAILED), 0.0);
    assert_eq!(node.logs().matches("cannot reload the cluster secret").count(), 1);
}

#[test]
fn a_password_rotates_and_a_cut_users_file_grants_nothing() {
    let site = Site::create();
    let dir = site.dir.path();
    let path = mount(
        dir,
        &format!("{USERS}user app on >old +ping\nuser gone on >gone +ping\n"),
    );
    let node = Node::primary(options().option("users-file", path).login("admin", "admin"));
    let accepts = |password| node.ask(&format!("AUTH app {password}")) == "OK";
    let (mut app, mut gone) = (node.client(), node.client());
    app.ask("AUTH app old");
    gone.ask("AUTH gone gone");
    mount(dir, &format!("{USERS}user app on >old >new +ping\n"));
    wait_for_lines(&node, r#"action="ACL LOAD" object="app gone""#, 1);
    assert!(accepts("old") && accepts("new") && gone.call(&[b"PING"]).is_err());

    let users = node.ask("ACL LIST");
    for (contents, reason) in [
        (String::new(), "is empty"),
        (
            format!("{USERS}user default on nopass +ping\n"),
            "would open the user `default`",
        ),
        (format!("{USERS}user app on >new +@all"), "half-written"),
    ] {
        mount(dir, &contents);
        wait_for_lines(&node, reason, 1);
        assert_eq!(
            (node.ask("ACL LIST"), Probe::of(&node).value(FAILED)),
            (users.clone(), 1.0)
        );
    }
    mount(dir, &format!("{USERS}user app on >new +@all -@write\n"));
    wait_for_lines(&node, "reloaded the users", 2);
    assert!(!accepts("old") && accepts("new"));
    assert_eq!(
        (text(&app.ask("PING")), Probe::of(&node).value(FAILED)),
        ("PONG".into(), 0.0)
    );
}

#[test]
fn a_save_or_a_load_is_not_repeated_over_later_changes() {
    let site = Site::create();
    let path = mount(site.dir.path(), USERS);
    let options = with_certificate(&site.identity).option("tls-port", "0");
    let node = Node::primary(options.option("users-file", &path).login("admin", "admin"));
    for (round, command) in [(1, "SAVE"), (2, "LOAD")] {
        fs::write(&path, format!("{USERS}# {command}")).unwrap();
        assert_eq!(node.ask(&format!("ACL {command}; ACL SETUSER unsaved")), "OK; OK");
        // Two reloads of other files take more polls than one of the users would.
        for reloads in [2 * round - 1, 2 * round] {
            site.authority.issue("node");
            wait_for_lines(&node, "reloaded the TLS certificates", reloads);
        }
        assert!(node.ask("ACL USERS").contains("unsaved"));
        assert_eq!(Probe::of(&node).value(FAILED), 0.0);
    }
}

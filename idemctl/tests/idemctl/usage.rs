use std::fs;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;

use idem_harness::cluster::Cluster;
use idem_harness::nodes::{Node, options};
use idem_harness::site::Site;
use idem_harness::wait::wait_until;

use crate::support::{check, idemctl};

#[test]
fn bad_arguments_exit_with_64_and_name_the_problem() {
    let node = Node::new("stopped", options());
    for (arguments, text) in [
        ("", "Usage"),
        ("status", "<ADDR>"),
        ("status redis://ada:secret@host:1", "not a URL"),
        ("redis://ada:secret@host:1", "(not shown)"),
        ("status host:1 redis://ada:secret@host:1", "(not shown)"),
        ("inspect ADDR 'a\\q'", "backslash"),
        ("pending ADDR --db 256", "0..=255"),
        ("resolve ADDR k", "--completed"),
        ("resolve ADDR --abort", "--prefix"),
        ("resolve ADDR k --abort --force", "need --owner"),
        ("resolve ADDR k --completed absent --dry-run", "need --owner"),
        (
            "resolve ADDR --prefix p --abort --older-than 1h",
            "need --abandoned-before",
        ),
        (
            "resolve ADDR --prefix p --completed absent",
            "need --abandoned-before",
        ),
        ("resolve ADDR --prefix p --abort --owner o", "cannot be used with"),
        (
            "resolve ADDR k --abort --abandoned-before 1767225600000",
            "cannot be used with",
        ),
        (
            "resolve ADDR --prefix p --abort --abandoned-before now",
            "RFC 3339",
        ),
        (
            "resolve ADDR --prefix p --abort --abandoned-before 1h",
            "RFC 3339",
        ),
        (
            "resolve ADDR --prefix p --abort --abandoned-before 2026-01-31T14:00:00",
            "with an offset",
        ),
        (
            "resolve ADDR --prefix p --abort --abandoned-before 1767225600",
            "not seconds",
        ),
        (
            "resolve ADDR --prefix p --abort --abandoned-before 2999-01-01T00:00:00Z",
            "in the future",
        ),
        ("resolve ADDR k --abort --postpone 1d", "cannot be used with"),
        ("resolve ADDR --prefix p: --ask true --name ''", "pass --unnamed"),
        (
            "resolve ADDR --prefix p: --ask true --name a --unnamed",
            "cannot be used with",
        ),
        ("resolve ADDR k --postpone 1d --name a", "cannot be used with"),
        ("resolve ADDR k --ask true", "cannot be used with"),
        ("resolve ADDR --prefix p --abort --stream", "cannot be used with"),
        ("resolve ADDR k --abort --older-than 1h", "cannot be used with"),
        ("resolve ADDR --prefix p --abort --newer-than 5", "with a unit"),
        (
            "resolve ADDR --prefix p --postpone 1d --force",
            "cannot be used with",
        ),
        ("resolve ADDR --prefix p: --ask true --rate 0", "1..=1000000"),
        ("resolve ADDR --prefix p --abort --rate 5", "cannot be used with"),
        ("replace ADDR k", "--completed"),
        ("replace ADDR k --completed - --fingerprint ''", "1 to 128 bytes"),
        ("resolve ADDR k --postpone 0s", "1ms to 90d"),
        ("resolve ADDR k --postpone 91d", "1ms to 90d"),
        ("--generate nothing", "cannot generate"),
    ] {
        let output = idemctl(&node, arguments);
        check(&output, 64, text);
        assert!(!output.stderr.contains("secret"));
    }
    // These command lines would be right on another machine.
    for (arguments, text) in [
        ("status ADDR", "Connection refused"),
        ("status ADDR --user ada", "needs a password"),
        ("status ADDR --tls --cacert absent.crt", "absent.crt"),
        ("status ADDR --tls --cacert /dev/null", "not in PEM format"),
        ("console ADDR", "Connection refused"),
        ("resolve ADDR k --owner o --completed absent", "absent"),
        (
            "resolve ADDR k --owner o --completed /dev/zero",
            "more than 4194304 bytes",
        ),
    ] {
        check(&idemctl(&node, arguments), 1, text);
    }
    check(&idemctl(&node, "--generate man-resolve"), 0, "not\\-done");
    check(&idemctl(&node, "--generate completions-bash"), 0, "--abandoned");
}

#[test]
fn each_documented_user_gets_what_its_rules_allow() {
    let site = Site::create();
    let node = Node::primary(site.with_users_only(options()));
    node.ask("IDEM payments:1 BEGIN f o 600000; IDEM payments:1 COMPLETE f o receipt");
    for user in ["operator", "monitoring", "payments"] {
        fs::write(node.dir.path().join(user), format!("CHANGE-{user}\n")).unwrap();
    }
    let as_user = |user: &str, arguments: &str| {
        idemctl(
            &node,
            &format!("{arguments} --user {user} --password-file {user}"),
        )
    };
    check(&idemctl(&node, "status ADDR --wait"), 1, "needs a login");
    check(
        &idemctl(
            &node,
            "status ADDR --wait --user operator --password-file payments",
        ),
        1,
        "rejects the user or the password",
    );
    check(
        &as_user("monitoring", "status ADDR --wait"),
        0,
        "1 record: 1 completed, 0 running",
    );
    check(&as_user("monitoring", "pending ADDR"), 1, "NOPERM");
    check(
        &as_user("payments", "inspect ADDR payments:1"),
        0,
        "7 bytes; the user needs +get",
    );
    check(&as_user("operator", "inspect ADDR payments:1"), 0, "receipt");
}

#[test]
fn the_timeout_also_covers_the_first_contact() {
    // Two connections get no reply, as from a busy server. The third one is refused.
    let node = Node::new("stopped", options());
    let slow = TcpListener::bind("127.0.0.1:0").unwrap();
    let arguments = format!("status {} --timeout 60s", slow.local_addr().unwrap());
    std::thread::scope(|scope| {
        let running = scope.spawn(|| idemctl(&node, &arguments));
        slow.set_nonblocking(true).unwrap();
        let mut silent = Vec::new();
        wait_until("idemctl tries again", || {
            silent.extend(slow.accept());
            silent.len() == 2
        });
        drop(slow);
        check(&running.join().unwrap(), 1, "cannot connect");
    });
}

/// The password of `replica` must not be enough to collect the operator's password.
#[test]
fn idemctl_never_connects_to_an_address_that_a_replica_announces() {
    let primary = Node::primary(options());
    let trap = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = trap.local_addr().unwrap().to_string();
    let _replica = Node::replica(
        primary.address,
        options().option(
            "replica-announce-port",
            trap.local_addr().unwrap().port().to_string(),
        ),
    );
    primary.wait_for("connected_slaves", "1");
    check(&idemctl(&primary, "status ADDR --wait"), 0, &address);
    trap.set_nonblocking(true).unwrap();
    assert!(trap.accept().is_err());
}

/// A field that the server omits in some state would make status report that node as `unknown`.
#[test]
fn a_server_in_any_state_reports_every_info_field_that_the_tools_expect() {
    let site = Site::create();
    let assert_known = |node: &Node| {
        let unknown = idem_cli::info::Info::parse(node.ask("INFO")).unknown_fields();
        assert_eq!(unknown, [""; 0], "{}", node.address);
    };
    let mut cluster = Cluster::three(
        &site
            .options()
            .option("key-prefixes", "shop:=10")
            .option("shard", "yes"),
    );
    cluster.nodes.iter().for_each(assert_known);
    // One node is electing, and the other one forming.
    cluster.kill_together(0..3);
    cluster[1].wipe();
    for index in 0..2 {
        cluster[index].start();
        assert_known(&cluster[index]);
    }
    let primary = Node::primary(options());
    let replica = Node::replica(primary.address, options());
    [&primary, &replica].into_iter().for_each(assert_known);
    primary.kill();
    replica.wait_for("master_link_status", "down");
    assert_known(&replica);
}

/// During an upgrade, the new idemctl meets servers that lack a new field. The check between two restarts must still pass.
#[test]
fn a_rolling_restart_tolerates_a_server_that_lacks_a_field() {
    let node = Node::primary(options());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (older, server) = (listener.local_addr().unwrap(), node.address);
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let replies = TcpStream::connect(server).unwrap();
            let mut pipe = (client.try_clone().unwrap(), replies.try_clone().unwrap());
            thread::spawn(move || io::copy(&mut pipe.0, &mut pipe.1));
            thread::spawn(move || -> io::Result<()> {
                for line in BufReader::new(replies).lines() {
                    let line = line?.replace("replicas_lack_space:", "REPLICAS_LACK_SPACE:");
                    client.write_all(format!("{line}\r\n").as_bytes())?;
                }
                Ok(())
            });
        }
    });
    check(
        &idemctl(&node, &format!("status {older}")),
        2,
        "does not report replicas_lack_space",
    );
    check(
        &idemctl(&node, &format!("status {older} --allow-differences")),
        0,
        "healthy",
    );
}

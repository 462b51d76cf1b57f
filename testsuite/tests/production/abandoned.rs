//! The server reports abandoned operations although no client retries them, and shows each user only its own.

use idem_testsuite::nodes::{Node, options, receive, send};
use idem_testsuite::wait::wait_until;

#[test]
fn the_figures_follow_the_state_on_every_node_and_after_a_restart() {
    let mut primary = Node::primary(options());
    let replica = Node::replica(primary.address, options());
    primary.ask("IDEM running BEGIN f o 600000 HOLD 500000; IDEM late BEGIN f o 900000 HOLD 1");
    primary.ask("MULTI; IDEM renewed BEGIN f o 600000 HOLD 1; IDEM renewed EXTEND f o HOLD 500000; EXEC");
    primary.ask("SELECT 3; IDEM soon BEGIN f o 800000 HOLD 1");
    let deadline = primary.ask("SELECT 3; PEXPIRETIME soon").replace("OK; :", "");
    for node in [&primary, &replica] {
        node.settle_behind(&primary);
        assert_eq!(node.number("idem_abandoned_records"), 2);
        assert_eq!(node.info("idem_abandoned_nearest_deadline_ms"), deadline);
        assert_eq!(node.info("idem_abandoned"), "0");
    }
    primary.ask("SELECT 3; IDEM soon EXTEND f o TTL 2000000");
    let deadline = primary.ask("PEXPIRETIME late").replace(':', "");
    for node in [&primary, &replica] {
        node.settle_behind(&primary);
        assert_eq!(node.info("idem_abandoned_nearest_deadline_ms"), deadline);
    }
    primary.kill_and_start();
    replica.catch_up(&primary);
    primary.settle();
    assert_eq!(primary.number("idem_abandoned_records"), 2);
    primary.ask("IDEM late COMPLETE f o r; MULTI; SELECT 3; IDEM soon ABORT f o; EXEC");
    assert_eq!(primary.info("idem_abandoned_records"), "0");
    assert_eq!(primary.info("idem_abandoned_nearest_deadline_ms"), "0");
    replica.settle_behind(&primary);
    assert_eq!(replica.number("idem_abandoned_records"), 0);
}

#[test]
fn the_log_names_expired_and_resolved_operations() {
    let node = Node::primary(options());
    node.ask("ACL SETUSER ada on >secret ~* +idem; IDEM in-time BEGIN f o 600000 HOLD 500000");
    node.ask("IDEM charged BEGIN f o 600000 HOLD 1; IDEM failed BEGIN f o 600000 HOLD 1");
    let mut client = node.client();
    let hostile = b"x' db=9\n\x1b[2J\xff";
    client
        .call(&[b"IDEM", hostile, b"BEGIN", b"f", b"o", b"2"])
        .unwrap();
    node.wait_for_log(
        r"WARN a pending operation has expired and can run again db=0 key='x\x27 db=9\x0a\x1b[2J\xff'",
    );
    assert_eq!(node.info("idem_expired_pending_records"), "1");

    let commands = "AUTH ada secret; IDEM in-time COMPLETE f o r; IDEM failed ABORT f other; \
                    IDEM charged COMPLETE f o r; IDEM charged COMPLETE f o r; IDEM failed ABORT f o";
    let count = send(&mut client, commands);
    assert_eq!(receive(&mut client, count), "OK; :1; :0; :1; :1; :1");
    node.wait_for_log(r#"object="failed""#);
    let log = node.server().stderr();
    let lines: Vec<_> = log.lines().filter(|line| line.contains("abandoned")).collect();
    assert_eq!(lines.len(), 2, "{log}");
    assert!(
        lines[0].contains("was completed user=ada") && lines[0].ends_with(r#"db=0 object="charged""#),
        "{log}"
    );
    assert!(lines[1].contains("was aborted user=ada"), "{log}");
}

#[test]
fn the_log_counts_the_expiries_above_its_rate_limit() {
    let node = Node::primary(options());
    let begins: Vec<_> = (0..2000)
        .map(|number| format!("IDEM k{number} BEGIN f o 1"))
        .collect();
    node.ask(&format!("MULTI; {}; EXEC", begins.join("; ")));
    wait_until("the log accounts for every record", || {
        let log = node.server().stderr();
        let counts = log
            .lines()
            .filter_map(|line| line.strip_suffix(" more pending operations have expired"));
        let suppressed: usize = counts
            .map(|line| line.rsplit(' ').next().unwrap().parse::<usize>().unwrap())
            .sum();
        suppressed > 0 && suppressed + log.matches("can run again").count() == 2000
    });
    assert_eq!(node.info("idem_expired_pending_records"), "2000");
}

#[test]
fn a_scan_shows_only_the_keys_that_the_user_may_read() {
    let node = Node::primary(options());
    let keys = ["full:1", "read:1", "write:1", "other:1"];
    for key in keys {
        node.ask(&format!("IDEM {key} BEGIN f o 600000"));
    }
    node.ask("ACL SETUSER ada on >secret ~full:* %R~read:* %W~write:* +idemscan +multi +exec");
    node.ask("ACL SETUSER nothing on >secret +idemscan; ACL SETUSER app on >secret ~* +idem");
    for scan in ["IDEMSCAN 0", "MULTI; IDEMSCAN 0 MATCH *:1; EXEC"] {
        let reply = node.ask(&format!("AUTH ada secret; {scan}"));
        let shown = keys.into_iter().filter(|key| reply.contains(key));
        assert_eq!(Vec::from_iter(shown), ["full:1", "read:1"], "{reply}");
    }
    // Hidden keys do not end a step either.
    let empty = node.ask("IDEMSCAN 0 MATCH none");
    assert_eq!(
        node.ask("AUTH nothing secret; IDEMSCAN 0 COUNT 1"),
        format!("OK; {empty}")
    );
    assert!(node.ask("AUTH app secret; IDEMSCAN 0").contains("-NOPERM"));
}

#[test]
fn a_failed_request_expires_with_a_line_and_a_count_of_its_own() {
    let node = Node::primary(options());
    node.ask("IDEM request BEGIN f o 600000 HOLD 1 KEEP SLIDING NAME a=b,c");
    assert_eq!(node.info("idem_sliding_largest_name"), r"a\x3db\x2cc");
    // The engine's tests let the seven days pass.
    node.ask("PEXPIRE request 1");
    node.wait_for_log("INFO a failed request has expired after its last retry db=0 key='request'");
    let fields = [
        "idem_expired_sliding_records",
        "idem_expired_pending_records",
        "idem_sliding_bytes",
    ];
    assert_eq!(fields.map(|field| node.number(field)), [1, 0, 0]);
}

//! `INFO` and `ROLE`.

use idem_engine::MemoryLimit;
use idem_protocol::Lsn;
use idem_protocol::resp::Protocol;

use crate::commands::support::{World, check_in};

#[test]
fn info() {
    let mut world = World::new();
    check_in(
        &mut world,
        "SET k v PX 1000 => OK\nIDEM i BEGIN f a 1000 => [\"acquired\"]",
    );
    let text = |world: &mut World, line: &str| {
        String::from_utf8(world.line(line).reply.unwrap().as_bytes().unwrap().to_vec()).unwrap()
    };
    let all = text(&mut world, "INFO");
    let sections: Vec<&str> = all.lines().filter_map(|line| line.strip_prefix("# ")).collect();
    assert_eq!(
        sections,
        [
            "Server",
            "Clients",
            "Memory",
            "Persistence",
            "Stats",
            "Replication",
            "CPU",
            "Errorstats",
            "Cluster",
            "Keyspace",
            "Idempotency",
            "Wal",
            "Results"
        ]
    );
    assert!(
        all.split("\r\n").all(|line| !line.contains('\n')),
        "every line ends in CRLF"
    );
    for line in [
        "redis_version:7.2.0",
        "tcp_port:6379",
        "loading:0",
        "clock_ahead_ms:0",
        "connected_slaves:0",
        "idem_acquired:1",
        "idem_records:1",
        "keyspace_hits:0",
        "keyspace_misses:1",
        "wal_epoch:1",
    ] {
        assert!(all.contains(&format!("{line}\r\n")), "{line} in\n{all}");
    }
    assert!(
        all.contains("# Replication\r\nrole:master\r\n"),
        "the role comes first in its section"
    );
    assert_eq!(text(&mut world, "INFO default").matches("\r\n# ").count(), 12);
    for same in [
        "INFO default commandstats",
        "INFO ALL",
        "INFO everything",
        "INFO all wal",
    ] {
        assert_eq!(text(&mut world, same).matches("\r\n# ").count(), 13, "{same}");
    }
    assert!(text(&mut world, "INFO keyspace").starts_with("# Keyspace\r\ndb0:"));
    assert_eq!(text(&mut world, "INFO wal IDEMPOTENCY").matches("# ").count(), 2);
    assert_eq!(text(&mut world, "INFO nosuch"), "");
    assert_eq!(text(&mut world, "INFO errorstats"), "# Errorstats\r\n");
    // RESP3 uses a verbatim string.
    world.client.session.borrow_mut().protocol = Protocol::Resp3;
    assert!(world.line("INFO cpu").text().starts_with("Verbatim"));
}

/// The lines of one section of INFO, without its name.
fn section(world: &mut World, name: &str) -> Vec<String> {
    let reply = world
        .line(&format!("INFO {name}"))
        .reply
        .expect("INFO is answered");
    let text = String::from_utf8_lossy(reply.as_bytes().expect("INFO is one string"));
    text.lines().skip(1).map(str::to_owned).collect()
}

#[test]
fn errors_are_counted_by_their_codes() {
    let mut world = World::new();
    check_in(
        &mut world,
        r#"
        SET s v => OK
        NOSUCH => -ERR
        GET => -ERR
        HGET s f => -WRONGTYPE
        HELLO 9 => -NOPROTO
        "#,
    );
    world.log.is_full = true;
    check_in(&mut world, "SET t v => -MISCONF");
    world.log.is_full = false;
    world.node.limit_memory(MemoryLimit {
        bytes: 1,
        ..MemoryLimit::default()
    });
    check_in(&mut world, "SET t v => -OOM\nSET t v => -OOM\nGET t => nil");
    let expected = [
        "errorstat_ERR:count=2",
        "errorstat_MISCONF:count=1",
        "errorstat_NOPROTO:count=1",
        "errorstat_OOM:count=2",
        "errorstat_WRONGTYPE:count=1",
    ];
    assert_eq!(section(&mut world, "errorstats"), expected);
    assert!(section(&mut world, "stats").contains(&"total_error_replies:7".to_owned()));
}

#[test]
fn commandstats_separates_calls_rejections_and_failures() {
    let mut world = World::new();
    for line in [
        "IDEM k BEGIN f o 1000",
        "IDEM k BEGIN f o x",
        "IDEM k BEGIN",
        "IDEM k NOSUCH",
    ] {
        world.line(line);
    }
    world.log.is_full = true;
    check_in(&mut world, "SET t v => -MISCONF");
    let lines = section(&mut world, "commandstats");
    let usec: u32 = lines[0].split([',', '=']).nth(3).unwrap().parse().unwrap();
    assert!(usec > 0);
    let time = format!("usec={usec},usec_per_call={:.2}", f64::from(usec) / 2.0);
    let begin = format!("cmdstat_idem|begin:calls=2,{time},rejected_calls=1,failed_calls=1");
    let set = "cmdstat_set:calls=0,usec=0,usec_per_call=0.00,rejected_calls=1,failed_calls=0";
    assert_eq!(lines, [&begin, set]);
}

#[test]
fn avg_ttl_covers_only_keys_with_a_deadline() {
    let mut world = World::new();
    for (line, minutes) in [
        ("SET a v", 0),
        ("SET b v EX 600", 10),
        ("SET c v EX 1800", 20),
        ("PERSIST b", 30),
        ("DEL c", 0),
    ] {
        world.line(line);
        let lines = section(&mut world, "keyspace");
        let ttl_ms: u64 = lines[0].split_once(",avg_ttl=").unwrap().1.parse().unwrap();
        assert_eq!(ttl_ms.div_ceil(60_000), minutes, "after {line}");
    }
}

#[test]
fn the_fragmentation_ratio_is_resident_over_used_memory() {
    let mut world = World::new();
    world.line("SET k v");
    let lines = section(&mut world, "memory");
    let number = |name: &str| -> f64 {
        let value = lines.iter().find_map(|line| line.strip_prefix(name));
        value.unwrap().parse().unwrap()
    };
    let expected = number("used_memory_rss:") / number("used_memory:");
    assert!((number("mem_fragmentation_ratio:") - expected).abs() < 0.01);
}

/// Both ticks and INFO sample the peak.
#[test]
fn used_memory_peak_never_decreases() {
    let mut world = World::new();
    let number = |world: &mut World, name: &str| -> u64 {
        let lines = section(world, "memory");
        let value = lines
            .iter()
            .find_map(|line| line.strip_prefix(&format!("{name}:")));
        value.unwrap().parse().unwrap()
    };
    world.line("SET k v");
    let small = number(&mut world, "used_memory_peak");
    assert_eq!(small, number(&mut world, "used_memory"));
    let value = "v".repeat(20_000);
    world.line(&format!("SET k {value}"));
    world.tick();
    world.line("SET k v");
    let peak = number(&mut world, "used_memory_peak");
    assert!(peak >= small + 20_000, "{small}, {peak}");
    assert!(number(&mut world, "used_memory") < peak);
    world.line(&format!("SET k {value}{value}"));
    let higher = number(&mut world, "used_memory_peak");
    assert!(higher >= small + 40_000, "{small}, {higher}");
    world.line("FLUSHALL");
    world.tick();
    assert_eq!(number(&mut world, "used_memory_peak"), higher);
}

#[test]
fn role_has_the_offset_of_info() {
    let mut world = World::new();
    world.line("SET k v");
    let info = world.line("INFO replication").reply.unwrap();
    let info = String::from_utf8_lossy(info.as_bytes().unwrap()).into_owned();
    let offset = info
        .lines()
        .find_map(|line| line.strip_prefix("master_repl_offset:"))
        .unwrap();
    let role = world.line("ROLE");
    assert_eq!(role.text(), format!("[\"master\" {offset} []]"));
    assert_eq!(role.depends_on, Lsn::ZERO, "it reveals no data");
}

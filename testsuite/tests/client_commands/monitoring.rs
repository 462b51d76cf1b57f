//! SLOWLOG, and the order of the fields of INFO.

use idem_protocol::resp::value::Value;
use idem_testsuite::contract::{RedisTarget, Target};
use idem_testsuite::process::client::encode_command;
use idem_testsuite::process::{Client, Idemd, IdemdOptions, Strace};
use idem_testsuite::testdir::TestDir;

use super::support::{client_info, ok, options, text};

#[test]
fn slow_commands_are_recorded() {
    let dir = TestDir::new("client-slowlog", 1);
    let server = Idemd::start(&dir.data(), &options());
    let (mut client, mut operator) = (server.client(), server.client());
    client.ask("CLIENT SETNAME sleeper");
    let address = client_info(&mut client)["addr"].clone();
    let before = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap()
        .as_secs();
    assert_eq!(client.ask("DEBUG SLEEP 0.05"), ok());
    // Each command of a pipeline is timed separately.
    let quick = encode_command(&[b"PING"]);
    let pipeline = [
        quick.as_slice(),
        &encode_command(&[b"DEBUG", b"SLEEP", b"0.03"]),
        &quick,
    ]
    .concat();
    client.send_raw(&pipeline).unwrap();
    for _ in 0..3 {
        client.receive().unwrap();
    }
    let Value::Array(entries) = operator.ask("SLOWLOG GET -1") else {
        panic!("SLOWLOG GET answers an array");
    };
    // On a busy machine, other commands can be slow too.
    let sleeps: Vec<&[Value]> = entries
        .iter()
        .filter_map(Value::as_items)
        .filter(|entry| entry[3].as_items().unwrap()[0] == Value::Bulk(b"DEBUG".to_vec()))
        .collect();
    assert_eq!(sleeps.len(), 2, "{entries:?}");
    for (entry, seconds, usec_min) in [(sleeps[1], "0.05", 50_000), (sleeps[0], "0.03", 30_000)] {
        let at = u64::try_from(entry[1].as_int().unwrap()).unwrap();
        assert!((before..before + 60).contains(&at), "{at}");
        let usec = entry[2].as_int().unwrap();
        assert!((usec_min..usec_min + 5_000_000).contains(&usec), "{usec}");
        assert_eq!(
            entry[3].as_items().unwrap()[2],
            Value::Bulk(seconds.as_bytes().to_vec())
        );
        assert_eq!(entry[4], Value::Bulk(address.clone().into_bytes()));
        assert_eq!(entry[5], Value::Bulk(b"sleeper".to_vec()));
    }
    assert_eq!(operator.ask("SLOWLOG RESET"), ok());
    // A threshold of -1 records no command, and 0 records every command.
    assert_eq!(operator.ask("CONFIG SET slowlog-log-slower-than -1"), ok());
    operator.ask("SLOWLOG RESET");
    client.ask("DEBUG SLEEP 0.03");
    assert_eq!(operator.ask("SLOWLOG LEN"), Value::Int(0));
    assert_eq!(operator.ask("CONFIG SET slowlog-log-slower-than 0"), ok());
    for _ in 0..130 {
        client.ask("PING");
    }
    assert_eq!(operator.ask("SLOWLOG LEN"), Value::Int(128));
}

#[test]
#[ignore = "needs strace"]
fn a_slow_sync_is_not_a_slow_command() {
    let dir = TestDir::new("client-slow-sync", 1);
    // A busy machine can delay any command by tens of milliseconds, so the threshold is a second.
    let options = IdemdOptions::default().option("slowlog-log-slower-than", "1000000");
    let server = Idemd::start(&dir.data(), &options);
    let mut client = server.client();
    let slow = ["fdatasync:delay_enter=1100000"];
    let strace = Strace::attach_thread(server.pid(), "wal", &dir.path().join("trace"), &slow);
    assert_eq!(client.ask("SET k v"), ok());
    drop(strace);
    // Time spent waiting for the sync does not count as command time.
    assert_eq!(client.ask("SLOWLOG LEN"), Value::Int(0));
}

/// Compares only the sections and fields that both servers have.
#[test]
#[ignore = "needs Redis"]
fn info_has_the_same_order_as_in_redis() {
    let dir = TestDir::new("client-info", 1);
    let server = Idemd::start(&dir.data(), &options());
    let mut redis = RedisTarget::start(&dir.path().join("redis"));
    let (mut ours, mut theirs) = (server.client(), redis.connect());
    for client in [&mut ours, &mut theirs] {
        client.ask("SET k v");
        client.ask("NOSUCH");
    }
    for command in [
        "INFO",
        "INFO default",
        "INFO all",
        "INFO everything",
        "INFO server keyspace",
        "INFO nosuch",
    ] {
        let (ours, theirs) = (sections(&mut ours, command), sections(&mut theirs, command));
        let known = |name: &&String| theirs.iter().any(|(theirs, _)| theirs == *name);
        let names: Vec<&String> = ours.iter().map(|(name, _)| name).filter(known).collect();
        let expected: Vec<&String> = theirs
            .iter()
            .map(|(name, _)| name)
            .filter(|name| ours.iter().any(|(ours, _)| ours == *name))
            .collect();
        assert_eq!(names, expected, "{command}");
        // idemd adds exactly three sections.
        let extra: Vec<&str> = ours
            .iter()
            .map(|(name, _)| name.as_str())
            .filter(|name| !names.contains(&&(*name).to_owned()))
            .collect();
        assert!(
            extra.is_empty() || extra == ["Idempotency", "Wal", "Results"],
            "{command}: {extra:?}"
        );
        for (name, fields) in &ours {
            let Some((_, their_fields)) = theirs.iter().find(|(theirs, _)| theirs == name) else {
                continue;
            };
            let mine: Vec<&String> = fields
                .iter()
                .filter(|field| their_fields.contains(field))
                .collect();
            let expected: Vec<&String> = their_fields
                .iter()
                .filter(|field| fields.contains(field))
                .collect();
            // Redis lists commands in the order of a randomly seeded hash table.
            if name != "Commandstats" {
                assert_eq!(mine, expected, "{command}: {name}");
            }
            assert!(
                !mine.is_empty(),
                "{command}: section {name} has no field in common with Redis"
            );
        }
    }
}

/// The sections of INFO with the names of their fields.
fn sections(client: &mut Client, command: &str) -> Vec<(String, Vec<String>)> {
    let mut sections: Vec<(String, Vec<String>)> = Vec::new();
    for line in text(client.ask(command))
        .split("\r\n")
        .filter(|line| !line.is_empty())
    {
        match line.strip_prefix("# ") {
            Some(name) => sections.push((name.to_owned(), Vec::new())),
            None => {
                let (field, _) = line.split_once(':').unwrap();
                sections.last_mut().unwrap().1.push(field.to_owned());
            }
        }
    }
    sections
}

//! Compares `COMMAND INFO` with a real `redis-server` for every command that both servers have.
//!
//! Clients, proxies and ACL files depend on this data. The command table follows Redis 7.2, and [`KNOWN_DIFFERENCES`]
//! lists where older versions differ. The test fails on an unlisted difference and on a stale entry.

use std::collections::BTreeSet;

use idem_protocol::command::{self, Flags};
use idem_protocol::resp::value::Value;
use idem_testsuite::contract::{Connection, RedisTarget, Target};
use idem_testsuite::node_target::NodeTarget;
use idem_testsuite::testdir::TestDir;

/// The fields of an entry, in order.
const FIELDS: [&str; 10] = [
    "name",
    "arity",
    "flags",
    "first",
    "last",
    "step",
    "categories",
    "tips",
    "key specs",
    "subcommands",
];

/// Commands that Redis does not have outside Sentinel mode.
const IDEMD_ONLY: [&str; 13] = [
    "deployment",
    "horizon",
    "idem",
    "idemmerge",
    "idemrepl",
    "idemscan",
    "compact",
    "limit",
    "nodes",
    "once",
    "replicas",
    "sentinel",
    "shards",
];

/// `command field`, and the reason for the difference.
const KNOWN_DIFFERENCES: &[(&str, &str)] = &[
    ("acl|deluser tips", "7.2 routes it to all nodes"),
    ("acl|save tips", "7.2 routes it to all nodes"),
    ("acl|setuser tips", "7.2 routes it to all nodes"),
    ("client|setinfo entry", "added in 7.2"),
    ("client|setname tips", "7.2 routes it to all nodes"),
    ("cluster|myshardid entry", "added in 7.2"),
    ("command|getkeys arity", "7.2 takes a command without arguments"),
    ("config|resetstat tips", "7.2 routes it to all nodes"),
    ("replicaof arity", "only idemd has AT"),
    ("scan tips", "7.2 says how answers are merged"),
];

#[test]
#[ignore = "needs Redis"]
fn the_command_table_matches_redis() {
    let dir = TestDir::new("redis-table", 1);
    let mut redis = RedisTarget::start(&dir.data());
    let listed: BTreeSet<&str> = KNOWN_DIFFERENCES.iter().map(|(location, _)| *location).collect();
    let mut found = BTreeSet::new();
    let mut shown = Vec::new();
    let mut ours = NodeTarget::new().connect();
    let mut theirs = redis.connect();
    for spec in command::all()
        .iter()
        .filter(|spec| !IDEMD_ONLY.contains(&spec.name))
    {
        let (mine, other) = (
            command_info(&mut ours, spec.name),
            command_info(&mut theirs, spec.name),
        );
        differences(spec.name, &mine, &other, &mut |location, text| {
            shown.push(format!("{location}: {text}"));
            found.insert(location);
        });
    }
    for name in IDEMD_ONLY {
        assert_eq!(command_info(&mut theirs, name), Value::Null, "{name}");
    }
    let found: BTreeSet<&str> = found.iter().map(String::as_str).collect();
    let new: Vec<_> = shown
        .iter()
        .filter(|text| {
            !listed
                .iter()
                .any(|location| text.starts_with(&format!("{location}: ")))
        })
        .collect();
    assert!(
        new.is_empty(),
        "differences from Redis {:?}:\n{new:#?}",
        redis.version()
    );
    // Redis 7.2 and later lack the listed differences.
    if redis.version() < (7, 2) {
        assert_eq!(found, listed, "the list has stale entries");
    }
}

fn command_info(connection: &mut impl Connection, name: &str) -> Value {
    connection
        .send(&[b"COMMAND", b"INFO", name.as_bytes()])
        .unwrap_or_else(|error| panic!("COMMAND INFO {name}: {error}"));
    let reply = connection
        .receive()
        .unwrap_or_else(|error| panic!("COMMAND INFO {name}: {error}"));
    match reply {
        Value::Array(mut items) if items.len() == 1 => items.remove(0),
        other => panic!("COMMAND INFO {name} answered {other:?}"),
    }
}

/// Calls `report` for each field in which two entries differ, including the fields of subcommands.
fn differences(name: &str, ours: &Value, theirs: &Value, report: &mut dyn FnMut(String, String)) {
    let (Some(ours), Some(theirs)) = (ours.as_items(), theirs.as_items()) else {
        return report(format!("{name} entry"), format!("{ours:?} and {theirs:?}"));
    };
    for ((field, mine), other) in FIELDS.iter().zip(ours).zip(theirs) {
        if *field == "subcommands" {
            for sub in mine.as_items().unwrap_or_default() {
                let other = other
                    .as_items()
                    .unwrap_or_default()
                    .iter()
                    .find(|other| entry_name(other) == entry_name(sub));
                match other {
                    Some(other) => differences(&entry_name(sub), sub, other, report),
                    None => report(
                        format!("{} entry", entry_name(sub)),
                        "missing in Redis".to_owned(),
                    ),
                }
            }
            continue;
        }
        let (mine, other) = (canonical(mine), canonical(&supported(field, other)));
        if mine != other {
            report(format!("{name} {field}"), format!("{mine} and {other}"));
        }
    }
}

/// A field of Redis without the flags and tips that idemd does not report.
fn supported(field: &str, value: &Value) -> Value {
    let is_reported: fn(&str) -> bool = match field {
        "flags" => |word| Flags::ALL.iter().any(|(_, name)| *name == word),
        "tips" => |word| !word.starts_with("nondeterministic_output"),
        _ => return value.clone(),
    };
    let words = value.as_items().unwrap_or_default().iter();
    Value::Array(
        words
            .filter(|word| is_reported(&canonical(word)))
            .cloned()
            .collect(),
    )
}

fn entry_name(entry: &Value) -> String {
    let name = entry
        .as_items()
        .and_then(|items| items.first())
        .and_then(Value::as_bytes);
    String::from_utf8_lossy(name.unwrap_or_default()).into_owned()
}

/// A field as comparable text. Sorts flags, categories and tips, and drops the free-text `notes` of key specs.
fn canonical(field: &Value) -> String {
    let Some(items) = field.as_items() else {
        return match field {
            Value::Int(number) => number.to_string(),
            other => String::from_utf8_lossy(other.as_bytes().unwrap_or_default()).into_owned(),
        };
    };
    let is_map = items.len() > 1 && items.first().and_then(Value::as_bytes) == Some(b"notes");
    let items = if is_map { &items[2..] } else { items };
    // Sort only sets. Sorting a flat map would separate keys from values.
    let mut texts: Vec<String> = items.iter().map(canonical).collect();
    let is_set = items.iter().all(|item| matches!(item, Value::Simple(_)));
    if is_set {
        texts.sort();
    }
    format!("[{}]", texts.join(" "))
}

//! Differential test: sends random commands to an in-process node and a real `redis-server`, and compares the replies.
//!
//! It finds what handwritten cases miss: unusual option orders, wrong types, boundary numbers and empty arguments. The
//! key space is small, so that commands interact.
//!
//! These results legitimately differ and are not compared:
//!
//! * remaining TTLs (only the presence of a deadline is compared);
//! * encodings, which in Redis depend on the history of a value;
//! * cursors that are not plain numbers;
//! * the order of unordered lists, and hashes above the small-hash limits of Redis.

use idem_protocol::resp::value::Value;
use idem_testsuite::contract::{Connection, RedisTarget, Target};
use idem_testsuite::node_target::NodeTarget;
use idem_testsuite::nodes::Node;
use idem_testsuite::process::IdemdOptions;
use idem_testsuite::rng::{Rng, seed};
use idem_testsuite::testdir::TestDir;

/// Commands per protocol.
const COMMANDS: u64 = 15_000;

/// The maximum number of differences that a failure prints.
const SHOWN: usize = 10;

/// Command templates, separated by commas. A capital letter expands to one word from [`WORDS`]. With `?` it expands to
/// 0–2 words, with `*` to 0–4.
const COMMAND_LINES: &str = "get K, set K V, set K V O?, set K V O T, setnx K V, setex K T V, psetex K T V, \
    strlen K, incr K, decr K, incrby K I, decrby K I, mget K*, \
    del K*, unlink K*, exists K*, type K, keys P, \
    scan C S*, dbsize, expire K T N?, pexpire K T, expireat K A G?, pexpireat K A G?, persist K, \
    ttl K, pttl K, expiretime K, pexpiretime K, hset K F V, \
    hset K F V F V, hset K F*, hget K F, hgetall K, hget K, hgetall K*, \
    select D, select 0, select 0, flushdb O?, ping V?, echo V?, config get Q*, time V, \
    client getname O?, client O, command O V";

/// The expansions of each letter. `T` is far in the future both as a relative and as an absolute time, because Redis
/// counts an expired key until a command accesses it.
const WORDS: &[(char, &[&str])] = &[
    ('K', &["a", "b", "h", "i", "", "none"]),
    ('F', &["f", "g", "n", ""]),
    (
        'V',
        &[
            "1",
            "-5",
            "x",
            "",
            "9223372036854775807",
            "-9223372036854775808",
            "01",
            "+1",
            " 1",
            "1.5",
            "1e3",
        ],
    ),
    (
        'I',
        &[
            "1",
            "-1",
            "0",
            "x",
            "",
            "9223372036854775807",
            "-9223372036854775808",
            "9223372036854775808",
            "1.0",
            "-0",
        ],
    ),
    (
        'T',
        &["4000000000", "0", "-1", "x", "", "9223372036854775807", "1.5"],
    ),
    (
        'A',
        &[
            "4000000000",
            "4000000001",
            "4000000000000",
            "1",
            "0",
            "-1",
            "x",
            "9223372036854775807",
        ],
    ),
    (
        'O',
        &[
            "NX", "xx", "GET", "EX", "px", "EXAT", "KEEPTTL", "PERSIST", "sync", "ASYNC", "what", "",
        ],
    ),
    ('N', &["NX", "xx", "what"]),
    ('G', &["NX", "XX", "gt", "LT", "what"]),
    ('P', &["*", "?", "[ah]", "[^a]*", "", "\\*", "n*e", "[a-", "h**"]),
    ('C', &["0", "x"]),
    (
        'S',
        &[
            "MATCH", "count", "TYPE", "*", "[ag]", "hash", "string", "1000", "0", "what",
        ],
    ),
    ('D', &["0", "1", "15", "16", "-1", "x", ""]),
    ('Q', &["save", "SAVE", "data*", "timeout", "s?ve", "", "none"]),
];

fn random_command(rng: &mut Rng, lines: &[&'static str]) -> Vec<&'static str> {
    let line = lines[rng.index(lines.len())];
    let mut words = Vec::new();
    for word in line.split(' ') {
        let mut letters = word.chars();
        let list = letters
            .next()
            .and_then(|letter| WORDS.iter().find(|(known, _)| *known == letter));
        let Some((_, list)) = list else {
            words.push(word);
            continue;
        };
        let times = match letters.next() {
            Some('?') => rng.below(3),
            Some('*') => rng.below(5),
            _ => 1,
        };
        words.extend((0..times).map(|_| list[rng.index(list.len())]));
    }
    words
}

/// Removes the parts of a reply that may differ between the servers.
fn normalize(command: &str, reply: Value) -> Value {
    match (command, reply) {
        ("ttl" | "pttl" | "expiretime" | "pexpiretime", Value::Int(left)) if left > 0 => Value::Int(1),
        ("keys" | "hgetall" | "scan" | "config", reply) => sorted(reply),
        (_, reply) => reply,
    }
}

fn sorted(reply: Value) -> Value {
    match reply {
        Value::Array(items) => {
            let mut items: Vec<Value> = items.into_iter().map(sorted).collect();
            items.sort_by_key(|item| format!("{item:?}"));
            Value::Array(items)
        }
        Value::Map(mut pairs) => {
            pairs.sort_by_key(|pair| format!("{pair:?}"));
            Value::Map(pairs)
        }
        other => other,
    }
}

fn call(connection: &mut impl Connection, words: &[&str]) -> Value {
    let args: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
    connection
        .send(&args)
        .and_then(|()| connection.receive())
        .unwrap_or_else(|error| panic!("{words:?}: {error}"))
}

#[test]
#[ignore = "needs Redis"]
fn random_commands_are_answered_as_redis_answers_them() {
    let dir = TestDir::new("redis-random", 1);
    let mut redis = RedisTarget::start(&dir.data());
    let seed = seed(20_261_130);
    let lines: Vec<&str> = COMMAND_LINES.split(", ").collect();
    let mut differences = Vec::new();
    for (part, protocol) in [(2, "2"), (3, "3")] {
        let mut rng = Rng::new(seed).part(part);
        let (mut ours, mut theirs) = (NodeTarget::new().connect(), redis.connect());
        call(&mut theirs, &["FLUSHALL"]);
        call(&mut ours, &["HELLO", protocol]);
        call(&mut theirs, &["HELLO", protocol]);
        for step in 0..COMMANDS {
            let words = random_command(&mut rng, &lines);
            let mine = normalize(words[0], call(&mut ours, &words));
            let other = normalize(words[0], call(&mut theirs, &words));
            if mine != other {
                differences.push(format!(
                    "RESP{protocol}, step {step}: {words:?}\n  here  {mine:?}\n  redis {other:?}"
                ));
                // Reset both sides, so that one difference does not cause more.
                call(&mut ours, &["FLUSHALL"]);
                call(&mut theirs, &["FLUSHALL"]);
            }
        }
    }
    let shown = differences
        .iter()
        .take(SHOWN)
        .cloned()
        .collect::<Vec<_>>()
        .join("\n");
    assert!(
        differences.is_empty(),
        "seed {seed}: {} differences, the first of them:\n{shown}",
        differences.len()
    );
}

/// The hits, misses and call counts in INFO, without times.
fn statistics(connection: &mut impl Connection) -> Vec<String> {
    let reply = call(connection, &["INFO", "stats", "commandstats"]);
    let mut lines: Vec<String> = String::from_utf8_lossy(reply.as_bytes().expect("INFO is one string"))
        .lines()
        .filter(|line| line.starts_with("keyspace_") || line.starts_with("cmdstat_"))
        .map(|line| {
            line.split_inclusive(',')
                .filter(|field| !field.starts_with("usec"))
                .collect()
        })
        .collect();
    lines.sort();
    lines
}

#[test]
#[ignore = "needs Redis"]
fn random_commands_are_counted_as_redis_counts_them() {
    let dir = TestDir::new("redis-counts", 1);
    let mut redis = RedisTarget::start(&dir.data());
    let options = IdemdOptions::default().option("wal-segment-bytes", "1mb");
    let server = Node::primary(options);
    let (mut ours, mut theirs) = (server.client(), redis.connect());
    let seed = seed(20_261_225);
    let mut rng = Rng::new(seed);
    // SCAN looks up keys in some versions.
    let lines: Vec<&str> = COMMAND_LINES
        .split(", ")
        .filter(|line| !line.starts_with("scan"))
        .collect();
    for round in 0..400 {
        let mut commands = vec![vec!["config", "resetstat"]];
        commands.extend((0..4).map(|_| random_command(&mut rng, &lines)));
        // Only Redis queues server commands.
        let is_for_server = |words: &Vec<&str>| ["config", "time", "client", "command"].contains(&words[0]);
        if round % 4 == 0 && !commands[2..].iter().any(is_for_server) {
            commands.insert(2, vec!["multi"]);
            commands.push(vec!["exec"]);
        }
        for words in &commands {
            call(&mut ours, words);
            call(&mut theirs, words);
        }
        assert_eq!(
            statistics(&mut ours),
            statistics(&mut theirs),
            "seed {seed}: {commands:?}"
        );
    }
}

//! The commands that client libraries of other platforms send on connect, and the shape of each reply.
//!
//! Libraries parse statuses and errors, so `+text` and `-text` are compared in full. Other replies are compared by
//! type: `$` string, `:` integer, `_` null, `[…]` array, `{…}` map, `>[…]` push. Each handshake goes out in one write,
//! as in most libraries, and its replies are counted.
//!
//! The handshakes also run against a real `redis-server`.

use std::net::SocketAddr;

use idem_protocol::escape::escape;
use idem_protocol::resp::value::Value;
use idem_testsuite::process::Client;
use idem_testsuite::process::client::encode_command;

use super::support::{idemd, redis};

/// The Redis versions that give the expected reply.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Since {
    Always,
    /// Redis 7.2 and later. idemd copies the replies of 7.2.
    V7_2,
    /// idemd differs on purpose.
    Never,
}

use Since::{Always, Never, V7_2};

/// A command (escaped words separated by spaces), the shape of its reply, and the Redis versions that agree.
type Line = (&'static str, &'static str, Since);

const HELLO: &str = "{server: $, version: $, proto: :, id: :, mode: $, role: $, modules: []}";
const HELLO_2: &str = "[$, $, $, $, $, :, $, :, $, $, $, $, $, []]";
const NO_CLUSTER: &str = "-ERR This instance has cluster support disabled";
const WRONG_PASSWORD: &str = "-WRONGPASS invalid username-password pair or user is disabled.";
const NO_PASSWORD: &str = "-ERR AUTH <password> called without any password configured for the default user. Are you sure \
                           your configuration is correct?";

const HANDSHAKES: &[(&str, &[Line])] = &[
    (
        "StackExchange.Redis: the interactive connection, then the one for messages",
        &[
            ("CLIENT SETNAME web-1(SE.Redis-v2.8.58)", "+OK", Always),
            ("CLIENT SETINFO lib-name SE.Redis", "+OK", V7_2),
            ("CLIENT SETINFO lib-ver 2.8.58.64597", "+OK", V7_2),
            ("CLIENT ID", ":", Always),
            ("CONFIG GET timeout", "[$, $]", Always),
            ("CONFIG GET databases", "[$, $]", Always),
            ("INFO replication", "$", Always),
            ("INFO server", "$", Always),
            ("CLUSTER NODES", NO_CLUSTER, Always),
            ("GET __Booksleeve_TieBreak", "_", Always),
            // The library expects these 16 random bytes back.
            ("ECHO \\xe9\\x00\\x0d\\x0a\\xff\\xfe123456789a", "$", Always),
            ("SUBSCRIBE __Booksleeve_MasterChanged", "[$, $, :]", Always),
            ("PING", "[$, $]", Always),
            ("UNSUBSCRIBE __Booksleeve_MasterChanged", "[$, $, :]", Always),
        ],
    ),
    (
        "Lettuce",
        &[
            ("HELLO 3 SETNAME lettuce-1", HELLO, Always),
            ("CLIENT SETINFO lib-name Lettuce", "+OK", V7_2),
            ("CLIENT SETINFO lib-ver 6.8.1.RELEASE/8e5ae5b", "+OK", V7_2),
            (
                "CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type external-ip",
                "-ERR",
                Never,
            ),
            ("SELECT 3", "+OK", Always),
            ("ROLE", "[$, :, []]", Always),
            ("PING", "+PONG", Always),
            ("COMMAND", "[…]", Always),
            ("SUBSCRIBE a b", ">[$, $, :]", Always),
            // The second push of the same command.
            ("", ">[$, $, :]", Always),
            ("PING", "+PONG", Always),
            ("UNSUBSCRIBE a b", ">[$, $, :]", Always),
            ("", ">[$, $, :]", Always),
            ("QUIT", "+OK", Always),
        ],
    ),
    (
        "Jedis",
        &[
            (
                "CLIENT SETINFO LIB-NAME jedis(spring-data-redis_v3.5)",
                "+OK",
                V7_2,
            ),
            ("CLIENT SETINFO LIB-VER 6.2.0", "+OK", V7_2),
            ("CLIENT SETNAME pool-1", "+OK", Always),
            ("SELECT 1", "+OK", Always),
            ("PING", "+PONG", Always),
            ("MULTI", "+OK", Always),
            ("SET a 1", "+QUEUED", Always),
            ("EXEC", "[+OK]", Always),
            ("QUIT", "+OK", Always),
        ],
    ),
    (
        "go-redis",
        &[
            ("hello 3", HELLO, Always),
            ("client setinfo LIB-NAME go-redis(,go1.24.1)", "+OK", V7_2),
            ("client setinfo LIB-VER 9.12.0", "+OK", V7_2),
            (
                "client maint_notifications on moving-endpoint-type none",
                "-ERR",
                Never,
            ),
            ("command", "[…]", Always),
            ("ping", "+PONG", Always),
        ],
    ),
    (
        "redis-rb, including its fallback when HELLO fails",
        &[
            ("HELLO 3", HELLO, Always),
            ("CLIENT SETINFO LIB-NAME redis-client", "+OK", V7_2),
            ("RESET", "+RESET", Always),
            ("HELLO 2", HELLO_2, Always),
            ("ECHO x", "$", Always),
        ],
    ),
    (
        "phpredis and predis: SELECT, and probes for cluster support",
        &[
            ("SELECT 0", "+OK", Always),
            ("SELECT 99", "-ERR DB index is out of range", Always),
            ("CLUSTER SLOTS", NO_CLUSTER, Always),
            ("CLUSTER SHARDS", NO_CLUSTER, Always),
            ("CLUSTER INFO", NO_CLUSTER, Always),
            ("CLUSTER MYID", NO_CLUSTER, Always),
            ("CLUSTER KEYSLOT a", NO_CLUSTER, Always),
            ("READONLY", NO_CLUSTER, Always),
            ("READWRITE", NO_CLUSTER, Always),
            ("ASKING", NO_CLUSTER, Always),
            ("PING", "+PONG", Always),
        ],
    ),
    (
        "a failed HELLO changes neither the protocol nor the client name",
        &[
            ("CLIENT SETNAME before", "+OK", Always),
            ("HELLO 4", "-NOPROTO unsupported protocol version", Always),
            ("HELLO 1", "-NOPROTO unsupported protocol version", Always),
            (
                "HELLO three",
                "-ERR Protocol version is not an integer or out of range",
                Always,
            ),
            (
                "HELLO 3 SETNAME",
                "-ERR Syntax error in HELLO option 'SETNAME'",
                Always,
            ),
            (
                "HELLO 3 NOSUCH",
                "-ERR Syntax error in HELLO option 'NOSUCH'",
                Always,
            ),
            (
                "HELLO 3 SETNAME a\\x20b",
                "-ERR Client names cannot contain spaces, newlines or special characters.",
                Always,
            ),
            // Still RESP2: RESP3 would return a map.
            ("CONFIG GET databases", "[$, $]", Always),
            ("CLIENT GETNAME", "$", Always),
            ("HELLO 2 SETNAME after", HELLO_2, Always),
            ("HELLO 3", HELLO, Always),
            ("CONFIG GET databases", "{databases: $}", Always),
            ("HELLO", HELLO, Always),
            ("HELLO 2", HELLO_2, Always),
        ],
    ),
    (
        "a failed login changes nothing",
        &[
            ("AUTH nosuch x", WRONG_PASSWORD, Always),
            ("HELLO 3 AUTH nosuch x SETNAME n", WRONG_PASSWORD, Always),
            (
                "HELLO 3 AUTH nosuch",
                "-ERR Syntax error in HELLO option 'AUTH'",
                Always,
            ),
            // The name and the protocol are unchanged.
            ("CLIENT GETNAME", "_", Never),
            ("CONFIG GET databases", "[$, $]", Never),
            ("RESET", "+RESET", Always),
            ("PING", "+PONG", Always),
        ],
    ),
    (
        "a failed SETINFO leaves the connection usable",
        &[
            (
                "CLIENT SETINFO lib-name with\\x20blank",
                "-ERR lib-name cannot contain spaces, newlines or special characters.",
                V7_2,
            ),
            (
                "CLIENT SETINFO lib-nosuch x",
                "-ERR Unrecognized option 'lib-nosuch'",
                V7_2,
            ),
            ("CLIENT SETINFO lib-name \"\"", "+OK", V7_2),
            ("CLIENT INFO", "$", Always),
            ("PING", "+PONG", Always),
        ],
    ),
    (
        "every command of a pipeline gets one reply, including failed commands",
        &[
            ("PING", "+PONG", Always),
            ("AUTH wrong", NO_PASSWORD, Always),
            (
                "NOSUCH a b",
                "-ERR unknown command 'NOSUCH', with args beginning with: 'a' 'b' ",
                Always,
            ),
            ("GET", "-ERR wrong number of arguments for 'get' command", Always),
            (
                "CLIENT NOSUCH",
                "-ERR unknown subcommand 'NOSUCH'. Try CLIENT HELP.",
                Always,
            ),
            ("COMMAND COUNT", ":", Always),
            ("COMMAND DOCS nosuch", "[]", Always),
            ("PING", "+PONG", Always),
        ],
    ),
];

#[test]
fn handshakes() {
    let server = idemd("handshakes");
    let problems = run_handshakes(server.address, |_| true);
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
}

#[test]
#[ignore = "needs Redis"]
fn handshakes_against_redis_itself() {
    let test = "handshakes_against_redis_itself";
    let (_dir, redis) = redis(test);
    let is_72 = redis.version() >= (7, 2);
    let problems = run_handshakes(redis.address(), |since| {
        since == Always || (since == V7_2 && is_72)
    });
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
}

#[test]
fn idle_connections_stay_open() {
    let server = idemd("idle");
    let mut idle: Vec<Client> = (0..300)
        .map(|_| Client::connect(server.address).unwrap())
        .collect();
    for (index, client) in idle.iter_mut().enumerate() {
        if index % 2 == 0 {
            client.ask("HELLO 3");
        }
        if index % 3 == 0 {
            client.ask("SUBSCRIBE idle");
        }
    }
    // The idle connections must survive traffic on another connection.
    let mut busy = server.client();
    for _ in 0..1_000 {
        assert_eq!(busy.ask("INCR n").as_error(), None);
    }
    for (index, client) in idle.iter_mut().enumerate() {
        assert_eq!(client.ask("PING").as_error(), None, "connection {index}");
    }
}

/// Runs all handshakes and returns the mismatches. Any reply is accepted for a line whose version fails `applies`.
fn run_handshakes(address: SocketAddr, applies: impl Fn(Since) -> bool) -> Vec<String> {
    let mut problems = Vec::new();
    for (library, lines) in HANDSHAKES {
        let mut client = Client::connect(address).unwrap();
        let commands = lines.iter().filter(|(command, ..)| !command.is_empty());
        let bytes: Vec<u8> = commands.flat_map(|(command, ..)| encoded(command)).collect();
        client.send_raw(&bytes).unwrap();
        for (command, expected, since) in *lines {
            let found = match client.receive() {
                Ok(reply) => shape(&reply),
                Err(error) => {
                    problems.push(format!("{library}: `{command}`: {error}"));
                    break;
                }
            };
            let as_expected = found == *expected || (*expected == "-ERR" && found.starts_with("-ERR "));
            if applies(*since) && !as_expected {
                problems.push(format!("{library}: `{command}` answered {found}, not {expected}"));
            }
        }
        // An extra reply would arrive before the reply to this ECHO.
        if !lines.iter().any(|(command, ..)| *command == "QUIT") {
            let echo = client.call(&[b"ECHO", b"the end"]);
            if !matches!(&echo, Ok(Value::Bulk(bytes)) if bytes == b"the end") {
                problems.push(format!("{library}: unexpected extra reply: {echo:?}"));
            }
        }
    }
    problems
}

fn encoded(command: &str) -> Vec<u8> {
    let words = command.split(' ').map(|word| match word {
        "\"\"" => Vec::new(),
        word => idem_protocol::escape::unescape(word).unwrap(),
    });
    let words: Vec<Vec<u8>> = words.collect();
    let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
    encode_command(&words)
}

fn shape(value: &Value) -> String {
    let all = |items: &[Value]| match items.len() {
        0..=16 => items.iter().map(shape).collect::<Vec<_>>().join(", "),
        _ => "…".to_owned(),
    };
    match value {
        Value::Simple(text) => format!("+{text}"),
        Value::Error(text) => format!("-{text}"),
        Value::Int(_) => ":".to_owned(),
        Value::Bulk(_) | Value::Verbatim(_) => "$".to_owned(),
        Value::Null => "_".to_owned(),
        Value::Array(items) => format!("[{}]", all(items)),
        Value::Push(items) => format!(">[{}]", all(items)),
        Value::Set(items) => format!("~[{}]", all(items)),
        Value::Map(entries) => {
            let entries = entries.iter().map(|(key, value)| {
                let key = key.as_bytes().map(escape).unwrap_or_default();
                format!("{key}: {}", shape(value))
            });
            format!("{{{}}}", entries.collect::<Vec<_>>().join(", "))
        }
        Value::Double(_) => format!("{value:?}"),
    }
}

//! The blocking client of redis-rs with default settings: RESP2, or RESP3 when the URL selects it.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Instant;

use idem_testsuite::nodes::Node;
use idem_testsuite::wait::TIMEOUT;
use redis::{Client, Commands, Connection, ErrorKind, PushInfo, PushKind, RedisResult, Value, cmd, pipe};

use super::support::{idemd, redis};

struct Endpoint {
    client: Client,
    resp3: bool,
    is_idemd: bool,
}

impl Endpoint {
    fn new(address: SocketAddr, resp3: bool, is_idemd: bool) -> Endpoint {
        let query = if resp3 { "?protocol=resp3" } else { "" };
        let client = Client::open(format!("redis://{address}/{query}")).unwrap();
        Endpoint {
            client,
            resp3,
            is_idemd,
        }
    }

    fn connect(&self) -> Connection {
        let connection = self.client.get_connection().unwrap();
        connection.set_read_timeout(Some(TIMEOUT)).unwrap();
        connection
    }
}

#[test]
fn redis_rs() {
    let mut server = idemd("redis-rs");
    for resp3 in [false, true] {
        let endpoint = Endpoint::new(server.address, resp3, true);
        check_redis_features(&endpoint);
        idem(&endpoint);
        reconnect(&endpoint, &mut server);
    }
}

#[test]
#[ignore = "needs Redis"]
fn redis_rs_against_redis_itself() {
    let (_dir, redis) = redis("redis-rs-redis");
    for resp3 in [false, true] {
        check_redis_features(&Endpoint::new(redis.address(), resp3, false));
    }
}

fn check_redis_features(endpoint: &Endpoint) {
    endpoint.connect().flushall::<()>().unwrap();
    connect(endpoint);
    pipeline(endpoint);
    multi(endpoint);
    watch(endpoint);
    if endpoint.resp3 {
        pushes(endpoint);
    } else {
        subscribed_mode(endpoint);
    }
}

/// The text of an error reply.
fn error_text<T: std::fmt::Debug>(result: RedisResult<T>) -> String {
    result.unwrap_err().to_string()
}

fn connect(endpoint: &Endpoint) {
    let mut con = endpoint.connect();
    assert_eq!(con.ping::<String>().unwrap(), "PONG");
    let line: String = cmd("CLIENT").arg("INFO").query(&mut con).unwrap();
    let resp = if endpoint.resp3 { " resp=3" } else { " resp=2" };
    assert!(!endpoint.is_idemd || line.contains(resp), "{line}");
    assert!(
        !endpoint.is_idemd || line.contains(" lib-name=redis-rs "),
        "{line}"
    );
    let info: redis::InfoDict = cmd("INFO").query(&mut con).unwrap();
    assert_eq!(info.get::<String>("role").as_deref(), Some("master"));
    let found: HashMap<String, String> = cmd("CONFIG").arg("GET").arg("maxmem*").query(&mut con).unwrap();
    assert!(found.contains_key("maxmemory"), "{found:?}");
    assert!(error_text(cmd("NOSUCH").query::<Value>(&mut con)).contains("unknown command"));
    let cluster = cmd("CLUSTER").arg("SLOTS").query::<Value>(&mut con);
    assert!(error_text(cluster).contains("cluster support disabled"));
    assert!(con.set::<_, _, bool>("still", "there").unwrap());
    // A database in the URL is selected on connect.
    let url = format!("redis://{}/5", endpoint.client.get_connection_info().addr());
    let mut other = Client::open(url).unwrap().get_connection().unwrap();
    assert_eq!(other.exists::<_, i64>("still").unwrap(), 0);
}

fn pipeline(endpoint: &Endpoint) {
    let mut con = endpoint.connect();
    let mut many = pipe();
    for index in 0..5_000 {
        many.set(format!("p:{index}"), index).ignore();
        many.get(format!("p:{index}"));
    }
    let found: Vec<i64> = many.query(&mut con).unwrap();
    assert!(found.into_iter().eq(0..5_000));
    for value in binary() {
        con.set::<_, _, ()>("binary", &value).unwrap();
        assert_eq!(con.get::<_, Vec<u8>>("binary").unwrap(), value);
    }
    for (field, value) in [("f", "1"), ("g", "\r\n")] {
        con.hset::<_, _, _, ()>("hash", field, value).unwrap();
    }
    let hash: HashMap<String, String> = con.hgetall("hash").unwrap();
    assert_eq!(
        hash,
        HashMap::from([("f".into(), "1".into()), ("g".into(), "\r\n".into())])
    );
    assert_eq!(con.get::<_, Option<String>>("none").unwrap(), None);
    assert_eq!(con.scan_match::<_, String>("p:49*").unwrap().count(), 111);
}

fn multi(endpoint: &Endpoint) {
    let mut con = endpoint.connect();
    let mut atomic = pipe();
    atomic.atomic();
    let query = atomic
        .set("a", b"\xff")
        .ignore()
        .incr("b", 3)
        .get("a")
        .query::<(i64, Vec<u8>)>(&mut con);
    assert_eq!(query.unwrap(), (3, b"\xff".to_vec()));
    // An error while queueing aborts the transaction. After an error inside EXEC, the other commands still run.
    let mut wrong = pipe();
    wrong
        .atomic()
        .set("b", "not done")
        .cmd("GET")
        .arg(&["a", "b", "c"]);
    assert!(wrong.query::<Value>(&mut con).is_err());
    assert_eq!(con.get::<_, i64>("b").unwrap(), 3);
    let mut partly = pipe();
    partly.atomic().hset("a", "f", "v").set("b", "4");
    let text = error_text(partly.query::<Value>(&mut con));
    assert!(text.contains("WRONGTYPE"), "{text}");
    assert_eq!(con.get::<_, i64>("b").unwrap(), 4);
}

fn watch(endpoint: &Endpoint) {
    let (mut con, mut other) = (endpoint.connect(), endpoint.connect());
    con.set::<_, _, ()>("w", 1).unwrap();
    let mut tries = Vec::new();
    let (found,): (i64,) = redis::transaction(&mut con, &["w"], |con, pipe| {
        let seen: i64 = con.get("w")?;
        tries.push(seen);
        if seen == 1 {
            other.set::<_, _, ()>("w", 10)?;
        }
        pipe.incr("w", 1).query(con)
    })
    .unwrap();
    assert_eq!((found, tries), (11, vec![1, 10]));
}

fn subscribed_mode(endpoint: &Endpoint) {
    let mut listening = endpoint.connect();
    let mut listener = listening.as_pubsub();
    // The library reads one confirmation per call, and would take a second one for the reply to PING.
    listener.subscribe("news").unwrap();
    listener.subscribe("more").unwrap();
    listener.psubscribe("n[ae]*").unwrap();
    assert_eq!(listener.ping::<Vec<String>>().unwrap(), ["pong", ""]);
    listener.punsubscribe("n[ae]*").unwrap();
    listener.unsubscribe("news").unwrap();
    drop(listener);
    // Dropping the listener unsubscribes, so the connection accepts all commands again.
    assert_eq!(listening.get::<_, Option<String>>("none").unwrap(), None);
}

fn pushes(endpoint: &Endpoint) {
    let mut listener = endpoint.connect();
    let (sender, arrivals) = std::sync::mpsc::channel::<PushInfo>();
    listener.set_push_sender(sender);
    listener.subscribe_resp3("news").unwrap();
    listener.psubscribe_resp3("n[ae]*").unwrap();
    // In RESP3, a subscribed connection accepts every command. The library collects pushes while it reads replies.
    listener.set::<_, _, ()>("a", "1").unwrap();
    assert_eq!(listener.get::<_, String>("a").unwrap(), "1");
    listener.unsubscribe_resp3("news").unwrap();
    listener.punsubscribe_resp3("n[ae]*").unwrap();
    assert_eq!(listener.ping::<String>().unwrap(), "PONG");
    let bulk = |bytes: &[u8]| Value::BulkString(bytes.to_vec());
    let found: Vec<(PushKind, Vec<Value>)> = arrivals.try_iter().map(|push| (push.kind, push.data)).collect();
    let expected = vec![
        (PushKind::Subscribe, vec![bulk(b"news"), Value::Int(1)]),
        (PushKind::PSubscribe, vec![bulk(b"n[ae]*"), Value::Int(2)]),
        (PushKind::Unsubscribe, vec![bulk(b"news"), Value::Int(1)]),
        (PushKind::PUnsubscribe, vec![bulk(b"n[ae]*"), Value::Int(0)]),
    ];
    assert_eq!(found, expected);
}

fn idem(endpoint: &Endpoint) {
    let mut con = endpoint.connect();
    for (index, result) in binary().into_iter().enumerate() {
        let key = [b"job:\xff\r\n", index.to_string().as_bytes()].concat();
        let mut call = |action: &str, args: &[&[u8]]| {
            let mut command = cmd("IDEM");
            command.arg(&key).arg(action);
            args.iter().for_each(|arg| {
                command.arg(*arg);
            });
            command.query::<Value>(&mut con).unwrap()
        };
        let words = |words: &[&[u8]]| {
            Value::Array(
                words
                    .iter()
                    .map(|word| Value::BulkString(word.to_vec()))
                    .collect(),
            )
        };
        let begin: [&[u8]; 3] = [b"\xff\0", b"owner \x80", b"60000"];
        assert_eq!(call("BEGIN", &begin), words(&[b"acquired"]));
        assert_eq!(call("BEGIN", &begin), words(&[b"pending"]));
        assert_eq!(
            call("COMPLETE", &[b"\xff\0", b"owner \x80", &result]),
            Value::Int(1)
        );
        assert_eq!(call("BEGIN", &begin), words(&[b"completed", &result]));
        let found = call("INSPECT", &[]);
        assert_eq!(matches!(found, Value::Map(_)), endpoint.resp3, "{found:?}");
        let found: HashMap<String, Value> = redis::from_redis_value(found).unwrap();
        assert_eq!(found["owner"], Value::BulkString(b"owner \x80".to_vec()));
    }
    // COMPLETE and its side effect in one transaction.
    cmd("IDEM")
        .arg(&["job:tx", "BEGIN", "f", "o", "60000"])
        .exec(&mut con)
        .unwrap();
    let mut atomic = pipe();
    atomic
        .atomic()
        .cmd("IDEM")
        .arg(&["job:tx", "COMPLETE", "f", "o", "\0"]);
    atomic
        .set("effect", "x")
        .cmd("IDEM")
        .arg(&["job:tx", "BEGIN", "f", "p", "60000"]);
    let found: (i64, bool, Vec<String>) = atomic.query(&mut con).unwrap();
    assert_eq!(found, (1, true, vec!["completed".into(), "\0".into()]));
}

fn reconnect(endpoint: &Endpoint, server: &mut Node) {
    let mut con = endpoint.connect();
    con.set::<_, _, ()>("kept", b"\xff").unwrap();
    server.kill_and_start();
    // The blocking client does not reconnect. It reports the dropped connection.
    let error = con.get::<_, Vec<u8>>("kept").unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Io, "{error}");
    assert!(error.is_connection_dropped(), "{error}");
    let end = Instant::now() + TIMEOUT;
    let mut con = loop {
        match endpoint.client.get_connection() {
            Ok(con) => break con,
            Err(error) => assert!(Instant::now() < end, "{error}"),
        }
    };
    assert_eq!(con.get::<_, Vec<u8>>("kept").unwrap(), b"\xff");
}

/// Values that a client would corrupt if it treated them as text.
fn binary() -> Vec<Vec<u8>> {
    vec![
        Vec::new(),
        b"\r\n".to_vec(),
        b"\0".to_vec(),
        (0..=u8::MAX).collect(),
        b"\xff\xfe\r\n$-1\r\n".to_vec(),
        b"\xc3\x28".repeat(500_000),
    ]
}

//! The typed commands, on each kind of connection and in RESP2 and RESP3.

use std::time::Duration;

use idem_client::{
    AsyncIdempotencyCommands, Begin, Error, ErrorKind, IdempotencyCommands, IdempotencyPipeline, Inspection,
    LazyConnection, Limit, LimitMode, State,
};

use crate::support::Server;

const TTL: Duration = Duration::from_secs(60);
const WINDOW: Duration = Duration::from_secs(60);

/// Not valid UTF-8: results must be binary-safe.
const RESULT: &[u8] = b"\x00\xff\r\n";

macro_rules! awaited {
    ($call:expr) => {
        $call.await.unwrap()
    };
}

macro_rules! blocking {
    ($call:expr) => {
        $call.unwrap()
    };
}

/// A macro, because the async and blocking traits share only their method names.
macro_rules! check_all_commands {
    ($connection:expr, $server:expr, $name:literal, $send:ident) => {{
        let key = $server.key($name);
        let connection = $connection;
        assert_eq!($send!(connection.idempotency_inspect(&key)), None);
        assert_eq!(
            $send!(connection.idempotency_begin(&key, b"f\x00", "a", TTL, None)),
            Begin::Acquired
        );
        assert_eq!(
            $send!(connection.idempotency_begin(&key, b"f\x00", "b", TTL, None)),
            Begin::Pending
        );
        assert_eq!(
            $send!(connection.idempotency_begin(&key, "other", "b", TTL, None)),
            Begin::Conflict
        );
        check_pending($send!(connection.idempotency_inspect(&key)));
        assert!(!$send!(connection.idempotency_abort(&key, b"f\x00", "b")));
        assert!(!$send!(
            connection.idempotency_complete(&key, b"f\x00", "b", RESULT)
        ));
        assert!($send!(
            connection.idempotency_complete(&key, b"f\x00", "a", RESULT)
        ));
        assert!($send!(
            connection.idempotency_complete(&key, b"f\x00", "a", RESULT)
        ));
        assert!(!$send!(connection.idempotency_abort(&key, b"f\x00", "a")));
        assert_eq!(
            $send!(connection.idempotency_begin(&key, b"f\x00", "c", TTL, None)),
            Begin::Completed(RESULT.to_vec())
        );
        let key = $server.key(concat!($name, ":aborted"));
        assert_eq!(
            $send!(connection.idempotency_begin(&key, "f", "a", TTL, None)),
            Begin::Acquired
        );
        assert!($send!(connection.idempotency_abort(&key, "f", "a")));

        let key = $server.key(concat!($name, ":once"));
        assert!($send!(connection.once(&key, TTL)));
        assert!(!$send!(connection.once(&key, TTL)));
        for (mode, suffix) in MODES {
            let key = $server.key(&format!("{}:{suffix}", $name));
            for left in [1, 0] {
                assert_eq!(
                    $send!(connection.limit(&key, 2, WINDOW, mode)),
                    Limit::Allowed { left }
                );
            }
            check_refused($send!(connection.limit(&key, 2, WINDOW, mode)), mode);
        }
    }};
}

const MODES: [(LimitMode, &str); 3] = [
    (LimitMode::Fixed, "fixed"),
    (LimitMode::Sliding, "sliding"),
    (LimitMode::Tokens { cost: 1 }, "tokens"),
];

fn check_pending(found: Option<Inspection>) {
    let found = found.unwrap();
    assert_eq!(
        (
            found.state,
            found.fingerprint.as_slice(),
            found.owner.as_slice(),
            found.result_bytes
        ),
        (State::Pending, b"f\x00".as_slice(), b"a".as_slice(), 0)
    );
    assert!(found.ttl <= TTL && found.ttl > TTL / 2);
}

fn check_refused(reply: Limit, mode: LimitMode) {
    let Limit::Refused { retry_after } = reply else {
        panic!("a limit of two allowed a third call: {mode:?}");
    };
    assert!(
        retry_after > Duration::ZERO && retry_after <= 2 * WINDOW,
        "{mode:?}: {retry_after:?}"
    );
    assert!(!reply.is_allowed());
}

#[tokio::test]
async fn on_asynchronous_connections() {
    let server = Server::find("on_asynchronous_connections");
    for resp3 in [false, true] {
        let client = server.client(resp3);
        let mut connection = client.get_multiplexed_async_connection().await.unwrap();
        if resp3 {
            check_all_commands!(&mut connection, server, "three", awaited);
        } else {
            check_all_commands!(&mut connection, server, "two", awaited);
        }
    }
    let mut connection = LazyConnection::new(&server.client(false)).unwrap();
    check_all_commands!(&mut connection, server, "lazy", awaited);
}

#[test]
fn on_blocking_connections() {
    let server = Server::find("on_blocking_connections");
    check_all_commands!(
        &mut server.client(false).get_connection().unwrap(),
        server,
        "two",
        blocking
    );
    check_all_commands!(
        &mut server.client(true).get_connection().unwrap(),
        server,
        "blocking three",
        blocking
    );
    // `redis::Client` opens a new connection for each command.
    check_all_commands!(&mut server.client(false), server, "client", blocking);
}

#[tokio::test]
async fn in_pipelines_and_transactions() {
    let server = Server::find("in_pipelines_and_transactions");
    for (resp3, is_atomic) in [(false, false), (false, true), (true, false), (true, true)] {
        let key = server.key(&format!("k{resp3}{is_atomic}"));
        let other = server.key(&format!("o{resp3}{is_atomic}"));
        let mut pipeline = redis::pipe();
        if is_atomic {
            pipeline.atomic();
        }
        pipeline
            .idempotency_begin(&key, "f", "a", TTL, None)
            .and_then(|pipeline| pipeline.idempotency_complete(&key, "f", "a", RESULT))
            .and_then(|pipeline| pipeline.idempotency_abort(&key, "f", "a"))
            .and_then(|pipeline| pipeline.once(&other, TTL))
            .and_then(|pipeline| {
                pipeline.limit(format!("{other}:l"), 9, WINDOW, LimitMode::Tokens { cost: 4 })
            })
            .and_then(|pipeline| pipeline.idempotency_inspect(&key))
            .and_then(|pipeline| pipeline.idempotency_inspect(format!("{key}:missing")))
            .unwrap();
        // An invalid command is not added.
        let count = pipeline.len();
        assert!(pipeline.idempotency_begin(&key, "", "a", TTL, None).is_err());
        assert_eq!(pipeline.len(), count);

        type Replies = (
            Begin,
            bool,
            bool,
            bool,
            Limit,
            Option<Inspection>,
            Option<Inspection>,
        );
        let mut connection = server
            .client(resp3)
            .get_multiplexed_async_connection()
            .await
            .unwrap();
        let replies: Replies = pipeline.query_async(&mut connection).await.unwrap();
        assert_eq!(
            (replies.0, replies.1, replies.2, replies.3),
            (Begin::Acquired, true, false, true)
        );
        assert_eq!(replies.4, Limit::Allowed { left: 5 });
        assert_eq!(replies.5.map(|found| found.state), Some(State::Completed));
        assert_eq!(replies.6, None);
    }
}

#[test]
fn a_failed_pipeline_may_have_run() {
    let server = Server::find("failed_pipeline");
    let key = server.key("string");
    let mut connection = server.client(false).get_connection().unwrap();
    let mut pipeline = redis::pipe();
    pipeline.cmd("SET").arg(&key).arg("text").ignore();
    pipeline.idempotency_begin(&key, "f", "a", TTL, None).unwrap();
    let error: Error = pipeline.query::<(Begin,)>(&mut connection).unwrap_err().into();
    assert_eq!((error.kind(), error.may_have_run()), (ErrorKind::WrongType, true));
    // The same error from a single command proves that it did not run.
    let error = connection
        .idempotency_begin(&key, "f", "a", TTL, None)
        .unwrap_err();
    assert_eq!(
        (error.kind(), error.may_have_run()),
        (ErrorKind::WrongType, false)
    );
    assert!(!error.is_transient());
}

#[test]
fn arguments_are_refused_before_anything_is_sent() {
    // The port is closed, so sending would give a connection error instead.
    let mut offline = redis::Client::open(format!("redis://{}/", crate::support::closed_address())).unwrap();
    let long = [b'x'; 129];
    let results = [
        offline.idempotency_begin("k", "", "o", TTL, None).map(drop),
        offline.idempotency_begin("k", long, "o", TTL, None).map(drop),
        offline.idempotency_begin("k", "f", "", TTL, None).map(drop),
        offline
            .idempotency_begin("k", "f", "o", Duration::from_micros(1_500), None)
            .map(drop),
        offline
            .idempotency_complete("k", "f", "o", vec![0; 4_194_305])
            .map(drop),
        offline.idempotency_abort("k", "f", long).map(drop),
        offline
            .idempotency_inspect(vec![b'k'; idem_client::KEY_BYTES + 1])
            .map(drop),
        offline.once("k", Duration::ZERO).map(drop),
        offline.limit("k", 0, WINDOW, LimitMode::Fixed).map(drop),
    ];
    for result in results {
        let error = result.unwrap_err();
        assert_eq!(
            (error.kind(), error.may_have_run()),
            (ErrorKind::InvalidArgument, false),
            "{error}"
        );
    }
    // Nothing was sent, but a retrying connection would report the same error after sending.
    let error = offline.once("k", TTL).unwrap_err();
    assert_eq!(
        (error.kind(), error.may_have_run()),
        (ErrorKind::Connection, true)
    );
}

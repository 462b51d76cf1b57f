//! The layer with a real idemd, including crashes of the server.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http::Response;
use http_body_util::Full;
use idem_client::{Begin, BeginOptions, Error, Inspection, OwnerToken, RedisStore, Store};
pub(crate) use idem_harness::nodes::options;
use idem_harness::nodes::{Node, text};
use idem_harness::wait::TIMEOUT;
use idem_http::ConfigError;
use idem_http::internal::ForGateway;

use crate::support::{builder, marked, numbered, numbered_service, post, send, with_timeout};

/// A busy machine can exceed the default timeouts.
fn store_on(server: &Node) -> RedisStore {
    let store = RedisStore::open(format!("redis://{}/", server.address)).unwrap();
    let store = store.with_connect_timeout(TIMEOUT).unwrap();
    store.with_response_timeout(TIMEOUT).unwrap()
}

/// The number of pending records on the node.
pub(crate) fn pending_keys(node: &Node) -> usize {
    let mut client = node.client();
    let keys = node.ask("KEYS *");
    keys.trim_matches(['[', ']'])
        .split_whitespace()
        .filter(|key| text(&client.ask(&format!("IDEM {key} INSPECT"))).starts_with("[state pending "))
        .count()
}

/// A unique namespace.
pub(crate) fn namespace() -> String {
    let token = OwnerToken::random().unwrap();
    format!("idem-http-test-{}", String::from_utf8_lossy(token.as_bytes()))
}

/// A store that records the names of its commands.
#[derive(Clone)]
struct RecordingStore {
    store: RedisStore,
    commands: Arc<Mutex<Vec<&'static str>>>,
}

impl RecordingStore {
    fn on(server: &Node) -> RecordingStore {
        RecordingStore {
            store: store_on(server),
            commands: Arc::default(),
        }
    }

    fn track(&self, command: &'static str) {
        self.commands.lock().unwrap().push(command);
    }

    fn commands(&self) -> Vec<&'static str> {
        std::mem::take(&mut *self.commands.lock().unwrap())
    }
}

impl Store for RecordingStore {
    async fn begin(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
        ttl: Duration,
        options: BeginOptions,
    ) -> Result<Begin, Error> {
        assert!(options.hold.is_some(), "the layer always sends HOLD");
        self.track("BEGIN");
        self.store.begin(key, fingerprint, owner, ttl, options).await
    }

    async fn complete(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
        result: &[u8],
    ) -> Result<bool, Error> {
        self.track("COMPLETE");
        self.store.complete(key, fingerprint, owner, result).await
    }

    async fn extend(&self, _: &[u8], _: &[u8], _: &[u8], _: Duration) -> Result<bool, Error> {
        unreachable!("the layer does not renew")
    }

    async fn inspect(&self, _: &[u8]) -> Result<Option<Inspection>, Error> {
        unreachable!("only a layer with a resolver inspects")
    }

    async fn abort(&self, key: &[u8], fingerprint: &[u8], owner: &[u8]) -> Result<bool, Error> {
        self.track("ABORT");
        self.store.abort(key, fingerprint, owner).await
    }
}

#[tokio::test]
async fn runs_replays_and_conflicts() {
    let server = Node::primary(options());
    let store = RecordingStore::on(&server);
    let (service, runs) = numbered_service(builder(store.clone()));
    let first = send(&service, post("/payments", "k", "{}")).await;
    assert_eq!((first.status, first.is_replay()), (201, false));
    let again = send(&service, post("/payments", "k", "{}")).await;
    assert_eq!(
        (again.status, again.is_replay(), again.body),
        (201, true, first.body)
    );
    assert_eq!(send(&service, post("/payments", "k", "[]")).await.status, 409);
    assert_eq!(
        store.commands(),
        ["BEGIN", "COMPLETE", "BEGIN", "BEGIN"],
        "two round trips for a run, one for a repeat"
    );
    assert_eq!(runs.count(), 1);
}

#[tokio::test]
async fn a_large_binary_body_round_trips() {
    let server = Node::primary(options());
    let store = RecordingStore::on(&server);
    let bytes: Vec<u8> = (0..=255).cycle().take(1 << 20).collect();
    let body = Bytes::from(bytes);
    let handler_body = body.clone();
    let service = marked(builder(store.clone()).max_response_bytes(1 << 20), move |_| {
        let handler_body = handler_body.clone();
        async move { Response::new(Full::new(handler_body)) }
    });
    for replay in [false, true] {
        let response = send(&service, post("/", "k", "")).await;
        assert_eq!((response.is_replay(), response.body == body), (replay, true));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_duplicates_run_once() {
    let server = Node::primary(options());
    let store = RecordingStore::on(&server);
    let (service, runs) = numbered_service(builder(store.clone()));
    let mut requests = tokio::task::JoinSet::new();
    for _ in 0..200 {
        let service = service.clone();
        requests.spawn(async move { send(&service, post("/", "k", "")).await });
    }
    for response in with_timeout(requests.join_all()).await {
        assert!(response.status == 409 || response.body == "run 1", "{response:?}");
    }
    assert_eq!(runs.count(), 1);
    assert_eq!(
        store
            .commands()
            .iter()
            .filter(|command| **command == "COMPLETE")
            .count(),
        1
    );
}

#[tokio::test]
async fn a_response_is_replayed_after_an_outage_longer_than_the_timeout() {
    let server = Node::primary(options());
    let store = RecordingStore::on(&server);
    let server = Arc::new(Mutex::new(server));
    let runs = crate::support::Runs::default();
    let (counter, killing) = (runs.clone(), Arc::clone(&server));
    let service = marked(
        builder(store.clone()).for_gateway(Duration::from_secs(2)),
        move |_| {
            let response = numbered(&counter);
            if counter.count() == 1 {
                killing.lock().unwrap().kill();
            }
            async move { response }
        },
    );
    let response = send(&service, post("/", "k", "")).await;
    assert_eq!(response.status, 503);
    assert!(response.detail().contains("unclear"), "{}", response.detail());
    assert_eq!(store.commands()[..2], ["BEGIN", "COMPLETE"]);
    // No handler runs while the server is down.
    assert_eq!(send(&service, post("/", "k", "")).await.status, 503);
    assert_eq!(send(&service, post("/", "other", "")).await.status, 503);
    assert_eq!(runs.count(), 1);
    server.lock().unwrap().start();
    let retry = send(&service, post("/", "k", "")).await;
    assert_eq!((retry.is_replay(), &retry.body[..]), (true, &b"run 1"[..]));
    assert_eq!(send(&service, post("/", "other", "")).await.body, "run 2");
    assert!(!store.commands().contains(&"ABORT"));
}

#[tokio::test]
async fn a_response_survives_a_crash() {
    let mut server = Node::primary(options());
    let (service, runs) = numbered_service(builder(store_on(&server)));
    assert_eq!(send(&service, post("/", "k", "")).await.status, 201);
    server.kill_and_start();
    let again = send(&service, post("/", "k", "")).await;
    assert_eq!((again.is_replay(), runs.count()), (true, 1), "{again:?}");
}

#[tokio::test]
async fn max_retention_raises_the_bound_and_an_unreadable_response_gives_503() {
    let options = options().option("idem-max-ttl-ms", "7776000000");
    let node = Node::primary(options.spilling());
    let store = store_on(&node);
    let day = Duration::from_secs(86_400);
    let month = || builder(store.clone()).retention(30 * day);
    assert_eq!(month().build().err(), Some(ConfigError::Retention(30 * day)));
    let too_long = month().max_retention(91 * day).build();
    assert_eq!(too_long.err(), Some(ConfigError::MaxRetention(91 * day)));
    let (service, runs) = numbered_service(month().max_retention(90 * day));
    assert_eq!(send(&service, post("/", "k", "")).await.status, 201);
    node.settle();
    assert_eq!(node.number("results_on_disk"), 1);
    let mut files = std::fs::read_dir(node.data.join("results")).unwrap();
    let (file, hidden) = (
        files.next().unwrap().unwrap().path(),
        node.dir.path().join("hidden"),
    );
    std::fs::rename(&file, &hidden).unwrap();
    assert_eq!(send(&service, post("/", "k", "")).await.status, 503);
    std::fs::rename(&hidden, &file).unwrap();
    let again = send(&service, post("/", "k", "")).await;
    assert_eq!((again.is_replay(), runs.count()), (true, 1), "{again:?}");
}

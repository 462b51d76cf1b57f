//! `keep_unresolved` and `created_at`. The store follows the runtime's paused clock.

use std::future::{pending, ready};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use idem_client::{Begin, BeginOptions, Error, Inspection, MemoryStore, Store};
use idem_http::{Builder, ConfigError, Resolution};
use tokio::time::{Instant, sleep};

use crate::abandoned::store;
use crate::support::{FullResponse, Runs, TestStore, builder, marked, numbered_service, post, send};

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(86_400);

#[tokio::test(start_paused = true)]
async fn only_a_kept_request_outlives_its_retention() {
    for (keep_unresolved, status) in [(Some(false), 201), (None, 409)] {
        let (store, started) = (store(), Instant::now());
        let layer = || {
            let layer = builder(store.clone()).retention(SECOND);
            keep_unresolved.into_iter().fold(layer, Builder::keep_unresolved)
        };
        let hanging = marked(layer(), |_| pending::<FullResponse>());
        assert_eq!(send(&hanging, post("/", "k", "")).await.status, 500);
        // The hold equals the retention.
        assert_eq!(started.elapsed(), SECOND);
        sleep(DAY).await;
        let (service, _) = numbered_service(layer());
        assert_eq!(send(&service, post("/", "k", "")).await.status, status);
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_request_without_a_record_needs_the_resolver() {
    let (store, now) = (store(), SystemTime::now());
    let layer = || {
        let created_at = move |key: &str| if key == "old" { now - DAY } else { now };
        builder(store.clone()).created_at(move |_, key| Some(created_at(key)))
    };
    let (service, runs) = numbered_service(layer());
    assert_eq!(send(&service, post("/", "young", "")).await.status, 201);
    let response = send(&service, post("/", "\"old\"", "")).await;
    assert_eq!((response.status, runs.count()), (409, 1));
    assert_eq!(response.problem_type(), "urn:idem:http:problem:abandoned");
    assert!(response.detail().contains("may be lost"), "{response:?}");

    let (service, _) = numbered_service(layer().resolve_abandoned(|found| {
        assert!(found.forgotten);
        ready(Resolution::<FullResponse>::RunAgain)
    }));
    assert_eq!(send(&service, post("/", "old", "")).await.status, 201);
    assert!(send(&service, post("/", "old", "")).await.is_replay());
}

#[tokio::test(start_paused = true)]
async fn by_default_a_failed_request_stays_while_it_is_retried() {
    for (keep_unresolved, last_status) in [(None, 201), (Some(true), 409)] {
        let store = store();
        let layer = || {
            keep_unresolved
                .into_iter()
                .fold(builder(store.clone()), Builder::keep_unresolved)
        };
        // The unstorable response leaves the record pending.
        let (failing, _) = numbered_service(layer().max_response_bytes(1));
        assert_eq!(send(&failing, post("/", "k", "")).await.status, 500);
        let (service, _) = numbered_service(layer());
        for (days, status) in [(7, 409), (7, 409), (8, last_status)] {
            sleep(days * DAY).await;
            assert_eq!(
                send(&service, post("/", "k", "")).await.status,
                status,
                "{keep_unresolved:?}"
            );
        }
    }
}

/// Loses each released record, so that every BEGIN of an old request is in doubt.
#[derive(Clone, Default)]
struct Forgetful(MemoryStore);

impl Store for Forgetful {
    async fn begin(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
        ttl: Duration,
        options: BeginOptions,
    ) -> Result<Begin, Error> {
        self.0.begin(key, fingerprint, owner, ttl, options).await
    }

    async fn complete(&self, _: &[u8], _: &[u8], _: &[u8], _: &[u8]) -> Result<bool, Error> {
        unreachable!("no request is acquired")
    }

    async fn extend(&self, _: &[u8], _: &[u8], _: &[u8], _: Duration) -> Result<bool, Error> {
        unreachable!("the layer does not renew")
    }

    async fn inspect(&self, key: &[u8]) -> Result<Option<Inspection>, Error> {
        self.0.inspect(key).await
    }

    async fn abort(&self, _: &[u8], _: &[u8], _: &[u8]) -> Result<bool, Error> {
        self.0.clear();
        Ok(true)
    }
}

#[tokio::test]
async fn a_request_asks_its_resolver_at_most_twice() {
    let questions = Runs::default();
    let counter = questions.clone();
    let layer = builder(Forgetful::default()).created_at(|_, _| Some(SystemTime::now() - DAY));
    let (service, runs) = numbered_service(layer.resolve_abandoned(move |_| {
        counter.started();
        ready(Resolution::<FullResponse>::RunAgain)
    }));
    let response = send(&service, post("/", "k", "")).await;
    assert_eq!((response.status, questions.count(), runs.count()), (409, 2, 0));
}

#[tokio::test]
async fn a_request_without_a_valid_time_sends_nothing() {
    let store = TestStore::new();
    let layer = builder(store.clone());
    let (service, runs) = numbered_service(layer.created_at(|_, key| match key {
        "none" => None,
        "early" => Some(UNIX_EPOCH + 31 * 365 * DAY),
        "late" => Some(SystemTime::now() + 90 * SECOND),
        _ => panic!("deliberate panic"),
    }));
    for key in ["none", "early", "late"] {
        let response = send(&service, post("/", key, "")).await;
        assert_eq!(response.status, 400, "{key}");
        assert_eq!(
            response.problem_type(),
            "urn:idem:http:problem:missing-or-invalid"
        );
    }
    assert_eq!(send(&service, post("/", "panic", "")).await.status, 500);
    assert_eq!((runs.count(), store.commands().len()), (0, 0));
}

#[test]
fn created_at_needs_keep_unresolved() {
    let built = builder(MemoryStore::new())
        .keep_unresolved(false)
        .created_at(|_, _| None)
        .build();
    assert_eq!(built.err(), Some(ConfigError::CreatedAt));
}

#[test]
fn repeatable_needs_keep_unresolved() {
    let repeatable = || builder(MemoryStore::new()).repeatable(true);
    for (builder, error) in [
        (repeatable().created_at(|_, _| None), None),
        (repeatable().keep_unresolved(false), Some(ConfigError::Repeatable)),
        (
            repeatable().repeat_for(Duration::ZERO),
            Some(ConfigError::RepeatFor),
        ),
        (
            repeatable().repeatable(false).repeat_for(DAY),
            Some(ConfigError::RepeatFor),
        ),
    ] {
        assert_eq!(builder.build().err(), error);
    }
}

//! The executor with a healthy store: outcomes, commands, arguments and values.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use idem_client::{
    CallError, Codec, CodecError, ErrorKind, ExecutorBuilder, Failure, IdempotentExecutor, MemoryStore,
    Outcome, OwnerToken, Resolution, Store,
};
use idem_harness::nodes::Node;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::recording::RecordingStore;
use crate::support::{options, store_on};

pub(crate) const DAY: Duration = Duration::from_secs(86_400);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("out of stock")]
pub(crate) struct OutOfStock;

pub(crate) type Call<T> = Result<Outcome<T>, CallError<T, OutOfStock>>;

/// A failed BEGIN is not repeated, so that a test of an outage gets its error at once.
pub(crate) fn builder<S: Store>(store: &S) -> ExecutorBuilder<S> {
    IdempotentExecutor::builder(store.clone(), "test:").retry_for(Duration::ZERO)
}

pub(crate) fn executor<S: Store>(store: &S) -> IdempotentExecutor<S> {
    builder(store).build().unwrap()
}

pub(crate) fn aborting<S: Store>(store: &S) -> IdempotentExecutor<S> {
    builder(store).abort_on_error(true).build().unwrap()
}

pub(crate) async fn succeed() -> Result<u32, OutOfStock> {
    Ok(42)
}

pub(crate) async fn never_run() -> Result<u32, OutOfStock> {
    panic!("this work must not run");
}

#[tokio::test]
async fn invalid_arguments_are_refused_before_begin() {
    let store = RecordingStore::new();
    let once = executor(&store);
    let too_long = [b'x'; 129];
    let micros = Duration::from_micros(1_500);
    for (fingerprint, retention) in [
        (b"".as_slice(), DAY),
        (&too_long, DAY),
        (b"fp", Duration::ZERO),
        (b"fp", micros),
        (b"fp", 7 * DAY + Duration::from_millis(1)),
    ] {
        let refused: Call<u32> = once
            .call("k", fingerprint)
            .retention(retention)
            .execute_once(never_run)
            .await;
        let Err(CallError {
            failure: Failure::Invalid(error),
            ..
        }) = refused
        else {
            panic!("{} bytes, {retention:?}: {refused:?}", fingerprint.len());
        };
        assert_eq!(
            (error.kind(), error.may_have_run()),
            (ErrorKind::InvalidArgument, false)
        );
    }
    for key in [String::new(), "k".repeat(4096)] {
        let refused: Call<u32> = once.call(&key, None).execute_once(never_run).await;
        assert!(
            matches!(
                refused,
                Err(CallError {
                    failure: Failure::Invalid(_),
                    ..
                })
            ),
            "{}",
            key.len()
        );
    }
    let refused: Call<u32> = once.call("k", &too_long).execute_once(never_run).await;
    assert!(refused.unwrap_err().to_string().contains("pass a digest"));
    assert!(store.commands().is_empty());
}

#[test]
fn build_validates_without_connecting() {
    let build = |prefix: &str, retention: Option<Duration>| {
        let offline =
            idem_client::RedisStore::open(format!("redis://{}/", crate::support::closed_address())).unwrap();
        let builder = IdempotentExecutor::builder(offline, prefix);
        match retention {
            Some(retention) => builder.retention(retention).build(),
            None => builder.build(),
        }
        .is_ok()
    };
    let ms = Duration::from_millis;
    for (prefix, retention, expected) in [
        ("p", None, true),
        ("", None, false),
        ("p", Some(ms(1)), true),
        ("p", Some(7 * DAY), true),
        ("p", Some(7 * DAY + ms(1)), false),
        ("p", Some(Duration::ZERO), false),
        ("p", Some(Duration::from_nanos(1_000_001)), false),
    ] {
        assert_eq!(build(prefix, retention), expected, "{prefix} {retention:?}");
    }
}

/// Empty and falsy values are easily mistaken for a missing result.
#[tokio::test]
async fn edge_case_values_round_trip() {
    async fn check<T>(name: &str, value: T)
    where
        T: Serialize + DeserializeOwned + Clone + PartialEq + Debug,
    {
        let once = executor(&MemoryStore::new());
        let run = || async { Ok::<_, OutOfStock>(value.clone()) };
        let first = once.call(name, None).execute_once(run).await.unwrap();
        assert!(
            matches!(first, Outcome::Executed { value: returned, stored: true, .. } if returned == value),
            "{name}"
        );
        let again = once.call(name, None).execute_once(run).await.unwrap();
        assert!(
            matches!(again, Outcome::Replayed { value: stored, .. } if stored == value),
            "{name}"
        );
    }
    check("unit", ()).await;
    check("zero", 0_u64).await;
    check("false", false).await;
    check("none", None::<u32>).await;
    check("empty list", Vec::<u32>::new()).await;
    for text in ["", "0", "null", "None", "\0", "\r\n", "\u{fffd}"] {
        check(&format!("text {text:?}"), text.to_owned()).await;
    }
    check("a mebibyte", "\u{ff}".repeat(1 << 19)).await;
    // Some of these amounts change without the `float_roundtrip` feature of `serde_json`.
    let amounts: Vec<f64> = (0..5_000_u32)
        .map(|cents| f64::from(cents) / 100.0 * 1.19)
        .collect();
    check("amounts", amounts).await;
    check(
        "edges",
        vec![f64::MIN_POSITIVE, f64::MAX, 5e-324, -0.0, 981_721.689_899_999_9],
    )
    .await;
}

#[tokio::test]
async fn an_undecodable_value_is_not_stored() {
    for value in [f64::NAN, f64::INFINITY] {
        let store = RecordingStore::new();
        let run = || async { Ok::<_, OutOfStock>(value) };
        let failed = executor(&store).call("k", None).execute_once(run).await;
        assert!(
            matches!(failed, Err(CallError { failure: Failure::Unstorable { value: kept, .. }, .. }) if kept.to_bits() == value.to_bits())
        );
        assert_eq!(store.take_names(), ["begin"]);
        let again: Call<f64> = executor(&store).call("k", None).execute_once(run).await;
        assert!(matches!(again, Ok(Outcome::Pending { .. })), "{again:?}");
    }
}

#[tokio::test]
async fn an_error_does_not_show_a_stored_value() {
    let once = executor(&MemoryStore::new());
    let card = || async { Ok::<_, OutOfStock>("4111 1111 1111 1111".to_owned()) };
    let _ = once.call("k", None).execute_once(card).await.unwrap();
    let other: Call<u32> = once.call("k", None).execute_once(never_run).await;
    let error = other.unwrap_err();
    let output = format!("{error} {error:?} {:?}", std::error::Error::source(&error));
    assert!(
        output.contains("does not match the type") && !output.contains("4111"),
        "{output}"
    );
}

/// A codec that stores reversed JSON and counts its calls.
#[derive(Clone, Debug, Default)]
struct Reversed(Arc<AtomicUsize>);

impl Codec for Reversed {
    fn encode<T: Serialize>(&self, value: &T) -> Result<Vec<u8>, CodecError> {
        self.0.fetch_add(1, Ordering::SeqCst);
        let mut bytes = idem_client::Json.encode(value)?;
        bytes.reverse();
        Ok(bytes)
    }

    fn decode<T: serde::Serialize + DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, CodecError> {
        self.0.fetch_add(1, Ordering::SeqCst);
        idem_client::Json.decode(&bytes.iter().rev().copied().collect::<Vec<u8>>())
    }
}

#[tokio::test]
async fn a_custom_codec_is_used() {
    let store = MemoryStore::new();
    let codec = Reversed::default();
    let builder = IdempotentExecutor::builder(store.clone(), "test:");
    let reversed = builder.codec(codec.clone()).build().unwrap();
    let work = || async { Ok::<_, OutOfStock>("abc".to_owned()) };
    let _ = reversed.call("k", None).execute_once(work).await.unwrap();
    let again = reversed.call("k", None).execute_once(work).await.unwrap();
    assert!(matches!(again, Outcome::Replayed { value, .. } if value == "abc"));
    // One encode, one decode before COMPLETE, and one decode for the replay.
    assert_eq!(codec.0.load(Ordering::SeqCst), 3);
    // A version of the application that expects another type gets an error, and does not rerun the work.
    let other: Call<u32> = executor(&store).call("k", None).execute_once(never_run).await;
    assert!(
        matches!(
            other,
            Err(CallError {
                failure: Failure::Undecodable { .. },
                ..
            })
        ),
        "{other:?}"
    );
}

#[tokio::test]
async fn concurrent_calls_run_the_work_once() {
    check_concurrent(MemoryStore::new()).await;
    let server = Node::primary(options());
    check_concurrent(store_on(&server)).await;
}

async fn check_concurrent(store: impl Store) {
    let once = IdempotentExecutor::builder(store, "two-hundred").build().unwrap();
    let runs = Arc::new(AtomicUsize::new(0));
    let tasks: Vec<_> = (0..200)
        .map(|_| {
            let (once, runs) = (once.clone(), Arc::clone(&runs));
            tokio::spawn(async move {
                let work = async || {
                    runs.fetch_add(1, Ordering::SeqCst);
                    tokio::task::yield_now().await;
                    Ok::<_, OutOfStock>(OwnerToken::random().unwrap().as_bytes().to_vec())
                };
                once.call("k", "fp").execute_once(work).await.unwrap()
            })
        })
        .collect();
    let mut values = Vec::new();
    for task in tasks {
        match task.await.unwrap() {
            Outcome::Executed {
                value, stored: true, ..
            }
            | Outcome::Replayed { value, .. } => values.push(value),
            Outcome::Pending { .. } => {}
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(runs.load(Ordering::SeqCst), 1);
    assert!(!values.is_empty());
    assert!(
        values.iter().all(|value| *value == values[0]),
        "all calls return the same value"
    );
}

#[tokio::test]
async fn an_error_names_its_key_and_converts_with_any_error_of_the_work() {
    type Boxed = Box<dyn std::error::Error + Send + Sync>;
    let once = executor(&MemoryStore::new());
    let fail = async || Err::<u32, Boxed>(OutOfStock.into());
    let error = once.call("a\nb", None).run_once(fail).await.unwrap_err();
    assert_eq!(error.key(), b"a\nb");
    let message = Boxed::from(error).to_string();
    assert_eq!(message, r#"key "test:a\nb": the work failed: out of stock"#);
}

#[tokio::test]
async fn a_call_whose_callbacks_borrow_the_order_can_be_spawned() {
    let store = MemoryStore::new();
    crate::hold::abandon(&store, "test:17").await;
    let (once, order) = (executor(&store), "17".to_owned());
    let task = tokio::spawn(async move {
        once.call(&order, None)
            .no_effect_for(|_: &OutOfStock| order.is_empty())
            .resolve_abandoned(async |_| Ok(Resolution::Completed(format!("receipt {order}"))))
            .run_once(async || Ok(order.clone()))
            .await
    });
    assert_eq!(task.await.unwrap().unwrap(), "receipt 17");
}

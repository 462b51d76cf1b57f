//! The span and the counter: off by default, and free of request data.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http::Response;
use http_body_util::Full;
use idem_http::Resolution;
use metrics::{Counter, CounterFn, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use tower::ServiceExt;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Subscriber};

use crate::abandoned::abandoned;
use crate::support::{
    Fault, Gate, TestStore, builder, channel_body, marked, numbered_service, panic_of, poll_once, post, send,
};

#[derive(Clone, Debug, Default)]
struct Counters(Arc<Mutex<BTreeMap<String, u64>>>);

struct NamedCounter(Counters, String);

impl CounterFn for NamedCounter {
    fn increment(&self, value: u64) {
        *self.0.0.lock().unwrap().entry(self.1.clone()).or_default() += value;
    }

    fn absolute(&self, _: u64) {}
}

impl Recorder for Counters {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        let labels = key
            .labels()
            .map(|label| format!(" {}={}", label.key(), label.value()));
        let name = format!("{}{}", key.name(), labels.collect::<String>());
        Counter::from_arc(Arc::new(NamedCounter(self.clone(), name)))
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

/// All spans and events of the layer, as text.
#[derive(Clone, Debug, Default)]
struct CapturedLogs(Arc<Mutex<String>>);

impl Visit for CapturedLogs {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        let _ = write!(self.0.lock().unwrap(), "{}={value:?} ", field.name());
    }
}

impl Subscriber for CapturedLogs {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        metadata.target().starts_with("idem_")
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let _ = write!(self.0.lock().unwrap(), "{}: ", span.metadata().name());
        span.record(&mut self.clone());
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, values: &Record<'_>) {
        values.record(&mut self.clone());
    }

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        event.record(&mut self.clone());
    }

    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// Triggers every outcome. Returns the counters and the log text.
fn observe(instrumented: bool) -> (BTreeMap<String, u64>, String) {
    let (counters, logs) = (Counters::default(), CapturedLogs::default());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .unwrap();
    let requests = async {
        let store = TestStore::new();
        let (service, _) = numbered_service(builder(store.clone()).instrument(instrumented));
        send(&service, post("/secret", "secret-key", "secret")).await;
        send(&service, post("/secret", "secret-key", "secret")).await;
        send(&service, post("/secret", "secret-key", "other")).await;
        send(&service, post("/secret", "", "")).await;
        store.fail_begin(Fault::Unreachable);
        send(&service, post("/secret", "secret-key", "secret")).await;
        store.fail_begin(Fault::ReplyLost);
        send(&service, post("/secret", "unanswered", "")).await;
        store.fail_begin(Fault::None);
        store.fail_complete(Fault::Zero);
        send(&service, post("/secret", "lost", "secret")).await;
        send(&service, post("/secret", "lost", "secret")).await;
        let unstored = builder(store).instrument(instrumented).store_status(|_| false);
        let (service, _) = numbered_service(unstored);
        send(&service, post("/secret", "unstored", "")).await;
        let (service, _) = numbered_service(builder(abandoned().await).instrument(instrumented));
        send(&service, post("/", "k", "body")).await;
        for resolution in [
            || Resolution::Completed(Response::new(Full::<Bytes>::default())),
            || Resolution::RunAgain,
        ] {
            let layer = builder(abandoned().await).instrument(instrumented);
            let (service, _) = numbered_service(layer.resolve_abandoned(move |_| ready(resolution())));
            send(&service, post("/", "k", "body")).await;
        }
        let panicking = builder(TestStore::new()).instrument(instrumented);
        let service = marked(panicking, |request| async move {
            assert_eq!(request.method(), "GET", "deliberate panic");
            Response::new(Full::<Bytes>::default())
        });
        panic_of(send(&service, post("/secret", "panic", "")))
            .await
            .unwrap();
    };
    metrics::with_local_recorder(&counters, || {
        tracing::subscriber::with_default(logs.clone(), || runtime.block_on(requests));
    });
    let counted = counters.0.lock().unwrap().clone();
    let recorded = logs.0.lock().unwrap().clone();
    (counted, recorded)
}

/// A disconnect or an outer timeout before BEGIN is not counted. A dropped attempt is.
#[test]
fn only_started_attempts_count_as_failed() {
    let counters = Counters::default();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let before_begin = async {
        let (service, runs) = numbered_service(builder(TestStore::new()).instrument(true));
        let (sender, body) = channel_body();
        let mut leaving = Box::pin(service.clone().oneshot(post("/", "k", body)));
        assert!(poll_once(leaving.as_mut()).await.is_none());
        drop((leaving, sender));
        let (_feed, body) = channel_body();
        let waited = tokio::time::timeout(Duration::from_millis(5), send(&service, post("/", "k", body)));
        assert!(waited.await.is_err());
        assert_eq!(runs.count(), 0);
    };
    let gate = Gate::new();
    let held = gate.clone();
    metrics::with_local_recorder(&counters, || {
        runtime.block_on(before_begin);
        assert_eq!(*counters.0.lock().unwrap(), BTreeMap::new());
        runtime.block_on(async move {
            let service = marked(builder(TestStore::new()).instrument(true), move |_| {
                let held = held.clone();
                async move {
                    held.pass().await;
                    Response::new(Full::<Bytes>::default())
                }
            });
            let mut response = Box::pin(service.oneshot(post("/", "k", "")));
            assert!(poll_once(response.as_mut()).await.is_none());
            gate.wait_reached().await;
        });
        // Dropping the runtime cancels the attempt.
        drop(runtime);
    });
    let failed = BTreeMap::from([("idem_http_outcomes_total outcome=failed".to_owned(), 1)]);
    assert_eq!(*counters.0.lock().unwrap(), failed);
}

#[test]
fn off_by_default() {
    let (counted, recorded) = observe(false);
    assert_eq!(counted, BTreeMap::new());
    // The warnings are always on.
    assert!(
        recorded.contains("panicked") && !recorded.contains("outcome"),
        "{recorded}"
    );
}

#[test]
fn only_outcomes_are_recorded() {
    let (mut counted, recorded) = observe(true);
    assert_eq!(
        counted.remove("idem_confirmed_total command=begin result=applied"),
        Some(1)
    );
    assert_eq!(
        counted.remove("idem_http_outcomes_total outcome=run_again"),
        Some(1)
    );
    assert!(recorded.contains(r#"name="tests POST""#), "{recorded}");
    let expected = [
        ("abandoned", 1),
        ("conflict", 1),
        ("executed", 2),
        ("failed", 2),
        ("not_stored", 1),
        ("pending", 1),
        ("refused", 1),
        ("replayed", 1),
        ("resolved", 1),
        ("unavailable", 2),
    ];
    let named =
        expected.map(|(outcome, count)| (format!("idem_http_outcomes_total outcome={outcome}"), count));
    assert_eq!(counted, BTreeMap::from(named));
    for (outcome, _) in expected {
        assert!(
            recorded.contains(&format!("outcome=\"{outcome}\"")),
            "{outcome}: {recorded}"
        );
    }
    assert!(
        recorded.contains("BEGIN failed in idemd: unreachable key=idem:http:v1:"),
        "{recorded}"
    );
    for secret in ["secret", "ada", "acme", "lost"] {
        assert!(!recorded.contains(secret), "{secret}: {recorded}");
    }
}

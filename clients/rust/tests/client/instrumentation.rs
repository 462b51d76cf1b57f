//! The executor's counter, span and warnings.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use idem_client::{ErrorKind, IdempotentExecutor, WorkError};
use idem_harness::nodes::Node;
use metrics::{Counter, CounterFn, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Subscriber};

use crate::executor::OutOfStock;
use crate::hold::abandon;
use crate::recording::{Fault, RecordingStore};
use crate::support::{options, store_on};

/// Counters by name and labels.
#[derive(Debug, Default)]
struct Counters(Arc<Mutex<BTreeMap<String, u64>>>);

#[derive(Debug)]
struct NamedCounter(Arc<Mutex<BTreeMap<String, u64>>>, String);

impl CounterFn for NamedCounter {
    fn increment(&self, value: u64) {
        *self.0.lock().unwrap().entry(self.1.clone()).or_default() += value;
    }

    fn absolute(&self, _value: u64) {}
}

impl Recorder for Counters {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        let labels: Vec<String> = key
            .labels()
            .map(|label| format!("{}={}", label.key(), label.value()))
            .collect();
        let name = format!("{}{{{}}}", key.name(), labels.join(","));
        Counter::from_arc(Arc::new(NamedCounter(Arc::clone(&self.0), name)))
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

/// The text of all spans and events, and the number of warnings.
#[derive(Clone, Debug, Default)]
struct CapturedLogs(Arc<Mutex<(String, usize)>>);

impl Visit for CapturedLogs {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        let mut logs = self.0.lock().unwrap();
        let _ = write!(logs.0, "{}={value:?} ", field.name());
    }
}

impl Subscriber for CapturedLogs {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        metadata.target().starts_with("idem_client")
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        span.record(&mut self.clone());
        self.0.lock().unwrap().0.push_str(span.metadata().name());
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, values: &Record<'_>) {
        values.record(&mut self.clone());
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut self.clone());
        if *event.metadata().level() == Level::WARN {
            self.0.lock().unwrap().1 += 1;
        }
    }

    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// Captures this thread's logs until the result is dropped.
fn capture(logs: &CapturedLogs) -> impl Sized {
    // With only one dispatcher, tracing disables a call site that another test's thread reaches first.
    let second = tracing::Dispatch::new(CapturedLogs::default());
    (second, tracing::subscriber::set_default(logs.clone()))
}

#[test]
fn outcomes_are_counted_without_leaking_keys_or_values() {
    let counters = Counters::default();
    let logs = CapturedLogs::default();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    let _guard = capture(&logs);
    metrics::with_local_recorder(&counters, || runtime.block_on(calls()));
    let counted: Vec<(String, u64)> = counters.0.lock().unwrap().clone().into_iter().collect();
    let expected = [
        ("abandoned", 1),
        ("aborted", 3),
        ("conflict", 1),
        ("executed", 2),
        ("pending", 1),
        ("replayed", 1),
    ]
    .map(|(outcome, count)| (format!("idem_outcomes_total{{outcome={outcome}}}"), count));
    let confirmed = ("idem_confirmed_total{command=abort,result=applied}".to_owned(), 2);
    assert_eq!(counted, [&[confirmed], &expected[..]].concat());
    let (text, warnings) = logs.0.lock().unwrap().clone();
    assert!(
        text.contains("idem_execute_once") && text.contains("replayed"),
        "{text}"
    );
    assert!(!text.contains("secret"), "{text}");
    // ABORT failed five times in two ways. Each way is logged as a warning once.
    assert_eq!(warnings, 2, "{text}");
}

#[test]
fn a_superseded_call_has_its_own_outcome() {
    let (counters, logs) = (Counters::default(), CapturedLogs::default());
    let _guard = capture(&logs);
    let store = RecordingStore::new();
    let once = IdempotentExecutor::builder(store.clone(), "secret:")
        .build()
        .unwrap();
    let work = async || {
        store.memory.clear();
        crate::hold::abandon(&store.memory, "secret:k").await;
        Ok::<_, OutOfStock>("secret".to_owned())
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    let call = once.call("k", None).run_once(work);
    let error = metrics::with_local_recorder(&counters, || runtime.block_on(call)).unwrap_err();
    assert_eq!(error.into_value().unwrap(), "secret");
    let counted = Vec::from_iter(counters.0.lock().unwrap().clone());
    assert_eq!(
        counted,
        [("idem_outcomes_total{outcome=superseded}".to_owned(), 1)]
    );
    let (text, _) = logs.0.lock().unwrap().clone();
    // Only the warning about the dropped result has the key.
    let rest = text.replacen(r#"key="secret:k""#, "", 1);
    assert!(rest != text && rest.contains("superseded"), "{text}");
    assert!(!rest.contains("secret"), "{text}");
}

#[tokio::test]
async fn the_span_of_an_operation_has_only_its_name_and_outcome() {
    let logs = CapturedLogs::default();
    let _guard = capture(&logs);
    let once = IdempotentExecutor::builder(RecordingStore::new(), "secret:")
        .build()
        .unwrap();
    let call = once
        .call("secret", None)
        .name("charge")
        .note("secret")
        .run_operation(async |_| Err::<u8, _>(WorkError::no_effect("secret")));
    call.await.unwrap_err();
    let (text, _) = logs.0.lock().unwrap().clone();
    assert!(
        text.contains(r#"name="charge" idem_execute_once"#) && text.contains("no_effect"),
        "{text}"
    );
    assert!(!text.contains("secret"), "{text}");
}

#[tokio::test]
async fn each_dropped_result_is_a_warning() {
    let (logs, store) = (CapturedLogs::default(), RecordingStore::new());
    let _guard = capture(&logs);
    let once = IdempotentExecutor::builder(store.clone(), "jobs:")
        .build()
        .unwrap();
    for (key, is_dropped) in [("a", true), ("b", false), ("c", true)] {
        store.fail_next("complete", Fault::CommandLost);
        if is_dropped {
            store.fail_next("complete", Fault::Refused(ErrorKind::Unsupported));
        }
        let outcome = once
            .call(key, None)
            .run_once(async || Ok::<_, OutOfStock>(1))
            .await;
        assert_eq!(outcome.is_err(), is_dropped);
    }
    let (text, warnings) = logs.0.lock().unwrap().clone();
    assert_eq!(text.matches("its result was dropped").count(), 2, "{text}");
    // Each of the two error kinds adds one warning.
    assert_eq!(warnings, 4, "{text}");
}

#[tokio::test(start_paused = true)]
async fn each_outage_is_one_warning() {
    let (logs, store) = (CapturedLogs::default(), RecordingStore::new());
    let _guard = capture(&logs);
    let once = IdempotentExecutor::builder(store.clone(), "jobs:")
        .build()
        .unwrap();
    let call = async |key: u8| {
        once.call([key], None)
            .run_once(async || Ok::<_, OutOfStock>(1))
            .await
    };
    for outages in 1..=2 {
        store.fail_all("begin", Fault::Refused(ErrorKind::Connection));
        assert!(join_all((0..20).map(call)).await.iter().all(Result::is_err));
        assert_eq!(logs.0.lock().unwrap().1, outages);
        store.recover();
        call(0).await.unwrap();
    }
    // While one shard is down, failures and replies alternate.
    for key in 0..20 {
        store.fail_next("begin", Fault::Refused(ErrorKind::Connection));
        call(key).await.unwrap();
    }
    assert_eq!(logs.0.lock().unwrap().1, 3);
}

#[tokio::test]
async fn the_warning_about_an_error_reply_names_the_server() {
    let (logs, server) = (CapturedLogs::default(), Node::primary(options()));
    let _guard = capture(&logs);
    let replica = Node::replica(server.address, options());
    let once = IdempotentExecutor::builder(store_on(&replica), "jobs:").retry_for(Duration::from_millis(1));
    let once = once.build().unwrap();
    once.call("k", None)
        .run_once(async || Ok::<_, OutOfStock>(1))
        .await
        .unwrap_err();
    let (text, warnings) = logs.0.lock().unwrap().clone();
    let cause = format!("{}: the server replied", replica.address);
    assert!(warnings == 1 && text.contains(&cause), "{text}");
}

/// The keys, fingerprints and values contain the word `secret`.
async fn calls() {
    let store = RecordingStore::new();
    let builder = IdempotentExecutor::builder(store.clone(), "secret-prefix:");
    let once = builder.abort_on_error(true).build().unwrap();
    let succeed = || async { Ok::<_, OutOfStock>("secret-value".to_owned()) };
    let fail = || async { Err::<String, _>(OutOfStock) };
    for (key, fingerprint) in [
        ("secret-1", "secret-f"),
        ("secret-1", "secret-f"),
        ("secret-1", "secret-g"),
    ] {
        let _ = once.call(key, fingerprint).execute_once(succeed).await.unwrap();
    }
    let nested = async || {
        let _ = once.call("secret-2", None).execute_once(succeed).await.unwrap();
        Ok::<_, OutOfStock>(String::new())
    };
    let _ = once.call("secret-2", None).execute_once(nested).await.unwrap();
    once.call("secret-3", None).execute_once(fail).await.unwrap_err();
    abandon(&store, "secret-prefix:secret-4").await;
    once.call("secret-4", None).run_once(succeed).await.unwrap_err();
    for number in 0..3 {
        store.fail_next("abort", Fault::Refused(ErrorKind::Unsupported));
        once.call(format!("secret-u{number}"), None)
            .execute_once(fail)
            .await
            .unwrap_err();
    }
    for number in 0..2 {
        store.fail_next("abort", Fault::CommandLost);
        once.call(format!("secret-l{number}"), None)
            .execute_once(fail)
            .await
            .unwrap_err();
        once.idle().await;
    }
}

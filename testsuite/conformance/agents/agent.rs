//! The agent of the Rust library. README.md describes its protocol.

#![allow(clippy::unwrap_used, reason = "a malformed request is a fault of the runner")]

use std::collections::HashMap;
use std::error::Error;
use std::fmt::{self, Debug, Display};
use std::iter::successors;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use idem_client::internal::metrics::{
    self, Counter, Gauge, Histogram, Key, KeyName, Metadata, SharedString, Unit,
};
use idem_client::redis::Client;
use idem_client::{
    AbandonedOperation, CallError, Encryption, ErrorKind, Failure, IdempotentExecutor, KeyFile, Operation,
    Outcome, RedisStore, Resolution, ServerAddress, SweepOutcome, WorkError,
};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

type Executor = IdempotentExecutor<RedisStore>;
type Counts = Arc<std::sync::Mutex<HashMap<String, Arc<AtomicU64>>>>;

tokio::task_local! {
    /// The id of the task's request, and the instructions for it.
    static CALL: (Value, Arc<Mutex<UnboundedReceiver<Value>>>);
    /// The outcomes of the task's executor.
    static COUNTS: Counts;
}

pub(crate) fn main() {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    #[expect(deprecated, reason = "ring has no post-quantum key exchange")]
    drop(rustls::crypto::ring::default_provider().install_default());
    metrics::set_global_recorder(OutcomeRecorder).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (mut executors, mut calls) = (HashMap::new(), HashMap::new());
    for line in std::io::stdin().lines() {
        let request: Value = serde_json::from_str(&line.unwrap()).unwrap();
        let id = request["id"].clone();
        if let Some(call) = calls.get(&id) {
            drop(tokio::sync::mpsc::UnboundedSender::send(call, request));
            continue;
        }
        let (sender, receiver) = unbounded_channel();
        calls.insert(id.clone(), sender);
        let call = (id.clone(), Arc::new(Mutex::new(receiver)));
        match request["do"].as_str().unwrap() {
            "open" => CALL.sync_scope(call, || match open(&request["store"], &request["options"]) {
                Ok(executor) => {
                    executors.insert(id, (executor, Counts::default()));
                    print(json!({"event": "opened"}));
                }
                Err(error) => print(failure("invalid", false, &error)),
            }),
            "digest" => CALL.sync_scope(call, || {
                print(json!({"event": "digest", "value": idem_client::digest(&request["value"]).unwrap()}));
            }),
            _ => {
                let (executor, counts) = executors[&request["executor"]].clone();
                let task = async move { print(answer(executor, request).await) };
                runtime.spawn(CALL.scope(call, COUNTS.scope(counts, task)));
            }
        }
    }
}

fn print(mut event: Value) {
    event["id"] = CALL.with(|(id, _)| id.clone());
    println!("{event}");
}

async fn instruction() -> Value {
    let instructions = CALL.with(|(_, instructions)| Arc::clone(instructions));
    instructions.lock().await.recv().await.unwrap()
}

fn duration(value: &Value) -> Option<Duration> {
    value.as_u64().map(Duration::from_millis)
}

fn time(unix_ms: i64) -> SystemTime {
    let distance = Duration::from_millis(unix_ms.unsigned_abs());
    if unix_ms < 0 {
        UNIX_EPOCH - distance
    } else {
        UNIX_EPOCH + distance
    }
}

fn open(store: &Value, options: &Value) -> Result<Executor, Box<dyn Error>> {
    let mut nodes = Vec::new();
    for url in store["urls"].as_array().unwrap() {
        let mut client = url.as_str().unwrap().into_client()?;
        if store["tls"].is_object() {
            let [ca, cert, key] =
                ["ca", "cert", "key"].map(|file| store["tls"][file].as_str().map(Into::into));
            let certificates = idem_client::internal::read_certificates([&ca, &cert, &key])?;
            client = Client::build_with_tls(client.get_connection_info().clone(), certificates)?;
        }
        nodes.push(client.get_connection_info().clone());
    }
    let mut opened = match store["kind"].as_str().unwrap() {
        "cluster" => RedisStore::open_cluster("idem", nodes),
        "shards" => RedisStore::open_shards(nodes),
        _ => RedisStore::open(nodes.remove(0)),
    }?;
    if let Some(timeout) = duration(&store["timeout_ms"]) {
        opened = opened.with_response_timeout(timeout)?;
    }
    if let Some(id) = store["deployment"].as_str() {
        opened = opened.with_deployment(id.parse()?);
    }
    let mut builder = Executor::builder(opened, options["prefix"].as_str().unwrap());
    for (name, value) in options.as_object().unwrap() {
        builder = match (name.as_str(), duration(value), value.as_str()) {
            ("hold_ms", Some(time), _) => builder.hold(time),
            ("retention_ms", Some(time), _) => builder.retention(time),
            ("max_retention_ms", Some(time), _) => builder.max_retention(time),
            ("retry_for_ms", Some(time), _) => builder.retry_for(time),
            ("wait_ms", Some(time), _) => builder.wait(time),
            ("confirm_for_ms", Some(time), _) => builder.confirm_for(time),
            ("renew_for_ms", Some(time), _) => builder.renew_for(time),
            ("keep_unresolved", ..) => builder.keep_unresolved(value == true),
            ("abort_on_error", ..) => builder.abort_on_error(value == true),
            ("repeatable", ..) => builder.repeatable(value == true),
            ("repeat_for_ms", Some(time), _) => builder.repeat_for(time),
            ("repeat_unlimited", ..) => builder.repeat_for(Duration::MAX),
            ("key_file", _, Some(path)) => {
                let encryption = Encryption::new(KeyFile::read(path)?);
                builder.encryption(encryption.allow_plaintext(options["allow_plaintext"] == true))
            }
            ("prefix" | "allow_plaintext", ..) => builder,
            _ => panic!("the option {name} is unknown or invalid"),
        };
    }
    Ok(builder.build()?)
}

async fn answer(once: Executor, request: Value) -> Value {
    match request["do"].as_str().unwrap() {
        "idle" => {
            once.idle().await;
            json!({"event": "idle"})
        }
        "count" => {
            let count = COUNTS.with(|counts| counter(counts, request["outcome"].as_str().unwrap()));
            json!({"event": "count", "value": count.load(Ordering::SeqCst)})
        }
        "sweep" => sweep(once, request["name"].as_str().unwrap()).await,
        _ => run(once, request).await,
    }
}

async fn sweep(once: Executor, name: &str) -> Value {
    let mut sweep = once.sweep(name, resolve);
    loop {
        let report = match sweep.next().await {
            Ok(Some(report)) => report,
            Ok(None) => return json!({"event": "done"}),
            Err(error) if error.kind() == ErrorKind::InvalidArgument => {
                return failure("invalid", false, &error);
            }
            Err(error) => return failure("store", true, &error),
        };
        let mut event = match report.outcome {
            SweepOutcome::Completed(value) => json!({"outcome": "completed", "value": value}),
            SweepOutcome::RunAgain => json!({"outcome": "run_again"}),
            SweepOutcome::Unknown => json!({"outcome": "unknown"}),
            SweepOutcome::Failed(error) => {
                json!({"outcome": "failed", "message": format!("{error}: {error:?}")})
            }
            other => panic!("the outcome {other:?} is unknown"),
        };
        event["event"] = "swept".into();
        event["key"] = String::from_utf8_lossy(&report.key).into();
        event["note"] = report.note.into();
        print(event);
    }
}

async fn run(once: Executor, request: Value) -> Value {
    let key = request["key"].as_str().unwrap();
    let mut call = once.call(key, request["fingerprint"].as_str().map(str::as_bytes));
    if let Some(name) = request["name"].as_str() {
        call = call.name(name);
    }
    if let Some(note) = request["note"].as_str() {
        call = call.note(note);
    }
    if let Some(unix_ms) = request["created_at_ms"].as_i64() {
        call = call.created_at(time(unix_ms));
    }
    if let Some(retention) = duration(&request["retention_ms"]) {
        call = call.retention(retention);
    }
    if request["resolver"] == true {
        call = call.resolve_abandoned(resolve);
    }
    if request["no_effect_for"] == "refused" {
        call = call.no_effect_for(is_refusal);
    }
    let (plain, with_operation) = (|| work(&once, None), |operation| work(&once, Some(operation)));
    match (request["operation"] == true, request["value_only"] == true) {
        (false, false) => outcome(call.execute_once(plain).await),
        (false, true) => value(call.run_once(plain).await),
        (true, false) => outcome(call.execute_operation(with_operation).await),
        (true, true) => value(call.run_operation(with_operation).await),
    }
}

/// The error of the instruction `refuse`.
#[derive(Debug)]
struct Refused;

impl Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("refused")
    }
}

impl Error for Refused {}

/// Also searches the causes, as an application with boxed errors would.
fn is_refusal(error: &WorkError) -> bool {
    let error: &(dyn Error + 'static) = error.get_ref();
    successors(Some(error), |&error| error.source()).any(|error| error.is::<Refused>())
}

/// The library signals work by dropping it.
struct Signal;

impl Drop for Signal {
    fn drop(&mut self) {
        print(json!({"event": "signalled"}));
    }
}

async fn work(once: &Executor, operation: Option<Operation>) -> Result<Value, WorkError> {
    let mut began = json!({"event": "began"});
    if let Some(operation) = &operation {
        began["key"] = String::from_utf8_lossy(operation.key()).into();
        began["fence"] = operation.fence().to_string().into();
    }
    print(began);
    let signal = Signal;
    let result = loop {
        let next = instruction().await;
        std::thread::sleep(duration(&next["block_ms"]).unwrap_or_default());
        match (next["do"].as_str().unwrap(), &operation) {
            ("return", _) => break Ok(next["value"].clone()),
            ("refuse", _) => break Err(Refused.into()),
            ("nest", _) => {
                let mut inner = once.call(next["key"].as_str().unwrap(), None);
                if next["is_listed"] == true {
                    inner = inner.no_effect_for(is_refusal);
                }
                break inner
                    .run_once(async || Err(Refused.into()))
                    .await
                    .map_err(Into::into);
            }
            ("no_effect", _) => break Err(WorkError::no_effect("not sent")),
            ("derive", Some(operation)) => {
                let derived = operation.derive(next["name"].as_str().unwrap()).unwrap();
                print(json!({"event": "derived", "value": derived}));
            }
            _ => break Err("failed".into()),
        }
    };
    std::mem::forget(signal);
    result
}

async fn resolve(abandoned: AbandonedOperation) -> Result<Resolution<Value>, WorkError> {
    let owner = String::from_utf8_lossy(&abandoned.owner);
    let mut event = json!({"event": "resolving", "owner": owner, "forgotten": abandoned.forgotten});
    event["key"] = String::from_utf8_lossy(&abandoned.key).into();
    event["derived"] = abandoned.derive("bank").unwrap().into();
    event["name"] = abandoned.name.into();
    event["note"] = abandoned.note.into();
    event["trace_id"] = abandoned.trace_id.into();
    if let Some(created_at) = abandoned.created_at {
        event["created_at_ms"] = json!(created_at.duration_since(UNIX_EPOCH).unwrap().as_millis());
    }
    print(event);
    let mut next = instruction().await;
    Ok(match next["do"].as_str().unwrap() {
        "return" => Resolution::Completed(next["value"].take()),
        "run_again" => Resolution::RunAgain,
        "refuse" => return Err(Refused.into()),
        _ => Resolution::Unknown,
    })
}

fn outcome(result: Result<Outcome<Value>, CallError<Value, WorkError>>) -> Value {
    match result {
        Ok(Outcome::Executed { value, stored, .. }) => {
            json!({"event": "executed", "value": value, "stored": stored})
        }
        Ok(Outcome::Replayed { value, .. }) => json!({"event": "replayed", "value": value}),
        Ok(Outcome::Pending { .. }) => json!({"event": "pending"}),
        Ok(Outcome::Conflict) => json!({"event": "conflict"}),
        Ok(Outcome::Abandoned { owner, forgotten, .. }) => {
            json!({"event": "abandoned", "owner": String::from_utf8_lossy(&owner), "forgotten": forgotten})
        }
        Ok(other) => panic!("the outcome {other:?} is unknown"),
        Err(error) => value(Err(error)),
    }
}

fn value(result: Result<Value, CallError<Value, WorkError>>) -> Value {
    let error = match result {
        Ok(value) => return json!({"event": "value", "value": value}),
        Err(error) => error,
    };
    let mut event = failure(error.kind(), error.retryable(), &error);
    event["key"] = String::from_utf8_lossy(error.key()).into();
    match &error.failure {
        Failure::Pending { retry_after, .. } => {
            event["retry_after_ms"] = json!(retry_after.as_millis());
        }
        Failure::Abandoned { forgotten, .. } => event["forgotten"] = (*forgotten).into(),
        _ => {}
    }
    event["value"] = error.into_value().into();
    event
}

/// The debug form has the causes.
fn failure(kind: &str, retryable: bool, error: &(impl Debug + Display)) -> Value {
    json!({"event": "error", "kind": kind, "retryable": retryable, "message": format!("{error}: {error:?}")})
}

fn counter(counts: &Counts, outcome: &str) -> Arc<AtomicU64> {
    Arc::clone(counts.lock().unwrap().entry(outcome.to_owned()).or_default())
}

/// The library's metrics belong to the process, so this recorder finds the executor through the task.
struct OutcomeRecorder;

impl metrics::Recorder for OutcomeRecorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        let outcome = key.labels().find(|label| label.key() == "outcome");
        let Some(outcome) = outcome.filter(|_| key.name() == "idem_outcomes_total") else {
            return Counter::noop();
        };
        let count = COUNTS.try_with(|counts| counter(counts, outcome.value()));
        count.map_or(Counter::noop(), |count| Counter::from_arc(count))
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

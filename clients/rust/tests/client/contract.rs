//! Runs the contract cases through [`Store`], on both `MemoryStore` and a server.
//!
//! Steps that the typed API cannot express, such as an unknown action, are skipped; they change no state. Cases that
//! need other commands are left to the server's tests.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, UNIX_EPOCH};

use idem_client::{
    Begin, BeginOptions, Error, ErrorKind, Inspection, Label, MemoryStore, OwnerToken, RedisStore, State,
    Store,
};
use idem_harness::contract::{Case, CaseStep, files};
use idem_harness::nodes::Node;
use idem_protocol::resp::value::Value;

use crate::support::{options, store_on};

const FILES: [&str; 14] = [
    "abort.case",
    "age.case",
    "begin.case",
    "complete.case",
    "errors.case",
    "extend.case",
    "fence.case",
    "hold.case",
    "inspect.case",
    "keep.case",
    "label.case",
    "repeat.case",
    "results.case",
    "retryable.case",
];
/// Guards against skipping most cases by accident.
const CASES_MIN: usize = 60;

pub(crate) trait InspectableStore: Store {
    async fn lookup(&self, key: &[u8]) -> Result<Option<Inspection>, Error>;
}

impl InspectableStore for MemoryStore {
    async fn lookup(&self, key: &[u8]) -> Result<Option<Inspection>, Error> {
        Ok(self.record(key))
    }
}

impl InspectableStore for RedisStore {
    async fn lookup(&self, key: &[u8]) -> Result<Option<Inspection>, Error> {
        self.inspect(key).await
    }
}

#[tokio::test]
async fn memory_store_passes_the_contract_cases() {
    run_cases(&MemoryStore::new(), "").await;
}

#[tokio::test]
async fn redis_store_passes_the_contract_cases() {
    let server = Node::primary(options());
    // Otherwise each operation that was created before the server's first start is forgotten.
    assert_eq!(server.ask("HORIZON CLEAR"), "OK");
    run_cases(&store_on(&server), "").await;
}

pub(crate) async fn run_cases(store: &impl InspectableStore, prefix: &str) {
    let mut executed = 0;
    let mut failures = Vec::new();
    for file in files().iter().filter(|file| FILES.contains(&file.name.as_str())) {
        for case in &file.cases {
            let prefix = format!("{prefix}{}:{}:", file.name, case.line);
            match run_case(store, case, prefix.as_bytes()).await {
                Ok(true) => executed += 1,
                Ok(false) => {}
                Err((line, text)) => {
                    failures.push(format!("{}:{line} (`{}`): {text}", file.name, case.title))
                }
            }
        }
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
    assert!(executed >= CASES_MIN, "only {executed} cases ran");
}

enum StepResult {
    Reply(Result<Value, Error>),
    /// The typed API cannot express this step, and the step changes no state.
    Skipped,
    /// The case needs a command that `Store` lacks.
    Unsupported,
}

async fn run_case(
    store: &impl InspectableStore,
    case: &Case,
    prefix: &[u8],
) -> Result<bool, (usize, String)> {
    let mut replies: BTreeMap<&str, VecDeque<StepResult>> = BTreeMap::new();
    let prefixed = |key: &[u8]| [prefix, key].concat();
    for (_, step) in &case.steps {
        if let CaseStep::Send { args, .. } = step
            && is_unsupported(args)
        {
            return Ok(false);
        }
    }
    for (line, step) in &case.steps {
        match step {
            CaseStep::Send { connection, args } => {
                let reply = send(store, args, &prefixed).await;
                if matches!(reply, StepResult::Unsupported) {
                    return Ok(false);
                }
                replies.entry(connection).or_default().push_back(reply);
            }
            CaseStep::Expect {
                connection,
                pattern,
                text,
            } => match replies.get_mut(connection.as_str()).and_then(VecDeque::pop_front) {
                Some(StepResult::Reply(Ok(value))) if pattern.matches(&value) => {}
                Some(StepResult::Reply(Err(error))) if is_expected(&error, text) => {}
                Some(StepResult::Skipped) => {}
                Some(StepResult::Reply(other)) => return Err((*line, format!("{other:?}, not {text}"))),
                Some(StepResult::Unsupported) | None => {
                    return Err((*line, "no command precedes this reply".to_owned()));
                }
            },
            CaseStep::UntilExpired(key) => {
                let key = prefixed(key);
                while store
                    .lookup(&key)
                    .await
                    .map_err(|error| (*line, error.to_string()))?
                    .is_some()
                {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            }
            CaseStep::Message { .. } | CaseStep::RepeatIfExpired(_) | CaseStep::Restart => return Ok(false),
        }
    }
    Ok(true)
}

fn is_unsupported(args: &[Vec<u8>]) -> bool {
    let name = args[0].to_ascii_uppercase();
    !matches!(
        name.as_slice(),
        b"IDEM" | b"EXISTS" | b"PTTL" | b"DBSIZE" | b"PING" | b"NOSUCHCOMMAND"
    )
}

fn is_expected(error: &Error, text: &str) -> bool {
    assert!(!error.may_have_run(), "{error}");
    match error.kind() {
        ErrorKind::InvalidArgument => text.starts_with("-ERR"),
        // Only the server knows whether a long key is new.
        ErrorKind::Server => text == "-ERR …key…4096" && error.to_string().contains("4096"),
        ErrorKind::WrongType => text.starts_with("-WRONGTYPE"),
        _ => false,
    }
}

fn int(number: u64) -> Value {
    Value::Int(i64::try_from(number).unwrap())
}

fn word(text: &str) -> Value {
    Value::Bulk(text.as_bytes().to_vec())
}

fn millis(text: &[u8]) -> Option<Duration> {
    let millis: u64 = str::from_utf8(text).ok()?.parse().ok()?;
    // Rust accepts forms such as `+1` and `01`, which Redis rejects.
    (millis.to_string().as_bytes() == text).then(|| Duration::from_millis(millis))
}

fn begin_reply(begin: Begin) -> Value {
    Value::Array(match begin {
        Begin::Acquired { fence, .. } => {
            let mut words = vec![word("acquired")];
            words.extend(fence.map(|token| word(&token.to_string())));
            words
        }
        Begin::Pending => vec![word("pending")],
        Begin::Abandoned(abandoned) => {
            let since_ms = abandoned.since.duration_since(UNIX_EPOCH).unwrap().as_millis();
            vec![
                word("abandoned"),
                Value::Bulk(abandoned.owner),
                word(&since_ms.to_string()),
            ]
        }
        Begin::Conflict => vec![word("conflict")],
        Begin::Completed(result) => vec![word("completed"), Value::Bulk(result)],
        other => panic!("{other:?}"),
    })
}

fn inspect_reply(found: Inspection) -> Value {
    let state = match found.state {
        State::Pending => "pending",
        State::Completed => "completed",
        other => panic!("{other:?}"),
    };
    let mut fields = vec![
        (word("state"), word(state)),
        (word("fingerprint"), Value::Bulk(found.fingerprint)),
        (word("owner"), Value::Bulk(found.owner)),
        (word("deadline_ms"), int(found.deadline_ms)),
        (word("ttl_ms"), int(u64::try_from(found.ttl.as_millis()).unwrap())),
        (word("result_bytes"), int(found.result_bytes)),
    ];
    fields.extend(
        found
            .hold_until_ms
            .map(|until_ms| (word("hold_until_ms"), int(until_ms))),
    );
    fields.extend(
        found
            .created_ms
            .map(|created_ms| (word("created_ms"), int(created_ms))),
    );
    for (field, text) in [("name", found.name), ("note", found.note)] {
        fields.extend((!text.is_empty()).then(|| (word(field), Value::Bulk(text))));
    }
    Value::Map(fields)
}

/// Returns `None` for options that the typed interface cannot express.
fn begin_options(words: &[Vec<u8>]) -> Option<BeginOptions> {
    let (mut options, mut words) = (BeginOptions::default(), words.iter());
    let (mut name, mut note) = (None, None);
    while let Some(word) = words.next() {
        match word.to_ascii_uppercase().as_slice() {
            b"HOLD" if options.hold.is_none() => options.hold = Some(millis(words.next()?)?),
            b"KEEP" if !options.keep => options.keep = true,
            b"AGE" if options.age.is_none() => options.age = Some(millis(words.next()?)?),
            // The method clamps a longer time.
            b"REPEAT" if options.repeat.is_none() => {
                options.repeat = Some(millis(words.next()?).filter(|limit| limit.as_millis() < 1 << 48)?)
            }
            b"RETRYABLE" if !options.retryable => options.retryable = true,
            b"FENCE" if !options.fence => options.fence = true,
            b"SLIDING" if !options.sliding => options.sliding = true,
            b"NAME" if name.is_none() => name = Some(words.next()?.as_slice()),
            b"NOTE" if note.is_none() => note = Some(words.next()?.as_slice()),
            _ => return None,
        }
    }
    options.label = Label::new(name.unwrap_or_default(), note.unwrap_or_default()).ok()?;
    Some(options)
}

async fn send(
    store: &impl InspectableStore,
    args: &[Vec<u8>],
    prefixed: &impl Fn(&[u8]) -> Vec<u8>,
) -> StepResult {
    let name = args[0].to_ascii_uppercase();
    let action = args
        .get(2)
        .map(|action| action.to_ascii_uppercase())
        .unwrap_or_default();
    let key = args.get(1).map(|key| prefixed(key)).unwrap_or_default();
    StepResult::Reply(match (name.as_slice(), action.as_slice(), args.len()) {
        (b"IDEM", b"BEGIN", 6..) => {
            let (Some(ttl), Some(options)) = (millis(&args[5]), begin_options(&args[6..])) else {
                return StepResult::Skipped;
            };
            store
                .begin(&key, &args[3], &args[4], ttl, options)
                .await
                .map(begin_reply)
        }
        (b"IDEM", b"COMPLETE", 6) => {
            let stored = store.complete(&key, &args[3], &args[4], &args[5]).await;
            stored.map(|stored| int(u64::from(stored)))
        }
        (b"IDEM", b"EXTEND", 7) => match (args[5].to_ascii_uppercase().as_slice(), millis(&args[6])) {
            (b"HOLD", Some(hold)) if hold <= idem_client::RETENTION_MAX => {
                let is_held = store.extend(&key, &args[3], &args[4], hold).await;
                is_held.map(|is_held| int(u64::from(is_held)))
            }
            (b"TTL", Some(_)) => return StepResult::Unsupported,
            _ => return StepResult::Skipped,
        },
        (b"IDEM", b"ABORT", 5) => {
            let removed = store.abort(&key, &args[3], &args[4]).await;
            removed.map(|removed| int(u64::from(removed)))
        }
        (b"IDEM", b"INSPECT", 3) => store
            .lookup(&key)
            .await
            .map(|found| found.map_or(Value::Null, inspect_reply)),
        (b"EXISTS", _, 2) => store
            .lookup(&key)
            .await
            .map(|found| int(u64::from(found.is_some()))),
        (b"PTTL", _, 2) => store.lookup(&key).await.map(|found| {
            found.map_or(Value::Int(-2), |found| {
                int(u64::try_from(found.ttl.as_millis()).unwrap())
            })
        }),
        (b"DBSIZE" | b"PING" | b"NOSUCHCOMMAND" | b"IDEM", ..) => return StepResult::Skipped,
        _ => return StepResult::Unsupported,
    })
}

#[tokio::test]
async fn concurrent_begins_acquire_once() {
    check_concurrent(MemoryStore::new(), b"k".to_vec()).await;
    let server = Node::primary(options());
    check_concurrent(store_on(&server), b"k".to_vec()).await;
}

pub(crate) async fn check_concurrent(store: impl Store, key: Vec<u8>) {
    const CALLERS: usize = 200;
    for expected in [Begin::Pending, Begin::Completed(b"r".to_vec())] {
        let tasks: Vec<_> = (0..CALLERS)
            .map(|_| {
                let (store, key) = (store.clone(), key.clone());
                tokio::spawn(async move {
                    let owner = OwnerToken::random().unwrap();
                    let ttl = Duration::from_secs(60);
                    let begun = store
                        .begin(&key, b"fp", owner.as_bytes(), ttl, BeginOptions::default())
                        .await
                        .unwrap();
                    (owner, begun)
                })
            })
            .collect();
        let mut acquired = None;
        for task in tasks {
            match task.await.unwrap() {
                (owner, Begin::Acquired { .. }) => {
                    assert_eq!(acquired.replace(owner), None, "acquired twice")
                }
                (_, other) => assert_eq!(other, expected),
            }
        }
        match expected {
            Begin::Pending => {
                let owner = acquired.expect("one caller acquires the record");
                assert!(store.complete(&key, b"fp", owner.as_bytes(), b"r").await.unwrap());
            }
            _ => assert_eq!(acquired, None),
        }
    }
}

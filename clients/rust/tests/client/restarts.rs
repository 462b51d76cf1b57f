//! The executor leaves no key pending when a real server stops, crashes or freezes.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use idem_client::{CallError, Failure, IdempotentExecutor, RedisStore, State, Store};
use idem_harness::nodes::Node;
use idem_harness::progress::{Progress, StopOnDrop};
use idem_harness::wait::TIMEOUT;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::executor::{OutOfStock, builder, executor, never_run, succeed};
use crate::support::{options, start_loading, store_on};

const CLIENTS: usize = 40;
const PAUSE: Duration = Duration::from_millis(50);

#[tokio::test]
async fn a_retry_runs_immediately_after_a_frozen_server_resumes() {
    let server = Node::primary(options().busy().small_files());
    let once = executor(
        &store_on(&server)
            .with_response_timeout(Duration::from_secs(2))
            .unwrap(),
    );
    once.call("warm", None).run_once(succeed).await.unwrap();
    server.pause();
    let lost = once.call("k", None).execute_once(never_run).await;
    assert!(matches!(lost, Err(CallError { failure: Failure::Store(error), .. }) if error.may_have_run()));
    server.resume();
    assert_eq!(once.call("k", None).run_once(succeed).await.unwrap(), 42);
}

#[tokio::test]
async fn complete_and_abort_are_repeated_while_the_server_loads() {
    let mut server = Node::primary(options().busy().small_files());
    let builder = builder(&store_on(&server));
    let once = builder.abort_on_error(true).confirm_for(PAUSE).build().unwrap();
    for (key, result) in [("complete", Ok(42)), ("abort", Err(OutOfStock))] {
        let (is_completed, mut loading) = (result.is_ok(), None);
        let work = || {
            server.stop();
            loading = Some(start_loading(&server));
            std::future::ready(result)
        };
        once.call(key, None).run_once(work).await.unwrap_err();
        let refused = once.call("other", None).execute_once(never_run).await;
        assert!(
            matches!(refused, Err(CallError { failure: Failure::Store(error), .. }) if error.is_transient() && !error.may_have_run())
        );
        let mut probe = server.client();
        while probe.info("total_error_replies") < 4 {
            assert!(timeout(PAUSE, once.idle()).await.is_err(), "the repeats ended");
        }
        drop(loading);
        server.start();
        timeout(TIMEOUT, once.idle()).await.unwrap();
        let (other, work) = (executor(&store_on(&server)), async || Ok::<_, OutOfStock>(7));
        let value = other.call(key, None).run_once(work).await.unwrap();
        assert_eq!(value, if is_completed { 42 } else { 7 });
    }
}

/// Two restarts of each kind. With `IDEM_LONG=1`: ten, with the default timeouts and freezes of 7 s.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn forty_clients_leave_no_key_pending_across_restarts() {
    let mut server = Node::primary(options().busy().small_files());
    let is_long = idem_harness::env::is_long();
    let (restarts, response_ms, freeze_ms) = if is_long {
        (10, 6_000, 7_000)
    } else {
        (2, 500, 700)
    };
    let load = Load::start(|| {
        RedisStore::open(format!("redis://{}/", server.address))
            .unwrap()
            .with_response_timeout(Duration::from_millis(response_ms))
            .unwrap()
    });
    for _ in 0..restarts {
        for end in [Node::stop, Node::kill] {
            load.wait_for_progress();
            end(&server);
            server.start();
        }
        load.wait_for_progress();
        server.pause();
        sleep(Duration::from_millis(freeze_ms)).await;
        server.resume();
    }
    load.check(&store_on(&server)).await;
}

/// Clients that run one operation after another. They need a worker thread, because the test's thread blocks.
pub(crate) struct Load {
    ledger: Arc<Ledger>,
    running: StopOnDrop,
    clients: JoinSet<()>,
}

#[derive(Default)]
struct Ledger {
    runs_by_key: Mutex<HashMap<String, u32>>,
    completed: Progress,
}

impl Load {
    pub(crate) fn start(store: impl Fn() -> RedisStore) -> Load {
        let ledger = Arc::new(Ledger::default());
        let executors = [executor(&store()), executor(&store())];
        let clients = (0..CLIENTS)
            .map(|id| run_client(id, executors.clone(), Arc::clone(&ledger)))
            .collect();
        Load {
            running: ledger.completed.stop_on_drop(),
            ledger,
            clients,
        }
    }

    pub(crate) fn wait_for_progress(&self) {
        self.ledger.completed.wait_for_more(2 * CLIENTS as u64);
    }

    /// Each operation ran once and is completed, or never ran and has no record.
    pub(crate) async fn check(self, store: &RedisStore) {
        self.wait_for_progress();
        drop(self.running);
        timeout(TIMEOUT, self.clients.join_all())
            .await
            .expect("no client is stuck on a key");
        let runs_by_key = self.ledger.runs_by_key.lock().unwrap().clone();
        for (key, runs) in runs_by_key {
            assert!(runs <= 1, "{key} ran {runs} times");
            let (key, expected) = (format!("test:{key}"), (runs == 1).then_some(State::Completed));
            let confirmed = timeout(TIMEOUT, async {
                while store
                    .inspect(key.as_bytes())
                    .await
                    .unwrap()
                    .map(|record| record.state)
                    != expected
                {
                    sleep(PAUSE).await;
                }
            });
            assert!(confirmed.await.is_ok(), "{key} is stuck after {runs} runs");
        }
    }
}

/// A retry uses the second executor, which cannot confirm the commands of the first. Every fourth key gets no retry.
async fn run_client(id: usize, executors: [IdempotentExecutor<RedisStore>; 2], ledger: Arc<Ledger>) {
    for number in (id..).take_while(|_| ledger.completed.is_running()) {
        let key = format!("{id}:{number}");
        ledger.runs_by_key.lock().unwrap().insert(key.clone(), 0);
        let work = || async {
            *ledger.runs_by_key.lock().unwrap().get_mut(&key).unwrap() += 1;
            sleep(Duration::from_millis(number as u64 % 20)).await;
            Ok::<_, OutOfStock>(number)
        };
        for retry in 0..if number % 4 == 0 { 1 } else { usize::MAX } {
            match executors[retry.min(1)].call(&key, None).run_once(work).await {
                Ok(value) => {
                    assert_eq!(value, number);
                    ledger.completed.add_one();
                    break;
                }
                Err(error) if !matches!(error.kind(), "abandoned" | "conflict") => sleep(PAUSE).await,
                Err(error) => panic!("{key}: {error}"),
            }
        }
        // A fault must also find clients that are about to send BEGIN.
        sleep(Duration::from_millis(id as u64)).await;
    }
}

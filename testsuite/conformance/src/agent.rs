//! The runner's side of an agent: its process, its executors and their calls.

use std::collections::{HashMap, VecDeque};
use std::io::Write;
use std::net::SocketAddr;
use std::process::ChildStdin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use idem_harness::process::Daemon;
use idem_harness::wait::TIMEOUT;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::library::Library;

/// The receiver of each open request. `None` after the agent's exit.
type Routes = Mutex<Option<HashMap<u64, Sender<Value>>>>;

/// A running agent. Dropping it kills the process.
pub struct Agent {
    /// The process, for its signals and its log.
    pub process: Arc<Daemon>,
    input: Mutex<ChildStdin>,
    routes: Arc<Routes>,
    next_id: AtomicU64,
}

impl Agent {
    /// Starts the agent of `library`.
    pub fn start(library: Library) -> Arc<Agent> {
        let (process, input) = Daemon::start_with_input(&mut library.agent());
        let (process, routes) = (Arc::new(process), Arc::new(Mutex::new(Some(HashMap::new()))));
        let agent = Agent {
            process: Arc::clone(&process),
            input: Mutex::new(input),
            routes: Arc::clone(&routes),
            next_id: AtomicU64::new(1),
        };
        std::thread::spawn(move || {
            while let Ok(line) = process.next_line(Duration::MAX) {
                let Ok(event) = serde_json::from_str::<Value>(&line) else {
                    eprintln!("the agent of {library:?} has printed a line that is not JSON: {line}");
                    break;
                };
                let routes = routes.lock().unwrap();
                if let Some(route) = routes
                    .as_ref()
                    .and_then(|routes| routes.get(&event["id"].as_u64()?))
                {
                    drop(route.send(event));
                }
            }
            routes.lock().unwrap().take();
        });
        Arc::new(agent)
    }

    /// Starts an agent, and waits for its first call to `server`.
    ///
    /// A JVM needs seconds of CPU time for that call. Several starts at once would delay the timers of the running cases.
    pub(crate) fn start_warm(library: Library, server: SocketAddr) -> Arc<Agent> {
        static ONLY_START: Mutex<()> = Mutex::new(());
        if matches!(library, Library::Rust | Library::Broken(_)) {
            return Agent::start(library);
        }
        let _only_start = ONLY_START.lock();
        let agent = Agent::start(library);
        let store = json!({"kind": "server", "urls": [format!("redis://{server}")]});
        let executor = agent.try_open(&store, &json!({"prefix": "warm-up:"})).unwrap();
        let mut call = executor.operate(&agent.process.pid().to_string());
        call.returns(0);
        while call
            .try_next(5 * TIMEOUT)
            .is_some_and(|event| event["event"] == "began")
        {}
        agent
    }

    /// Sends a request with a new id.
    pub fn request(self: &Arc<Self>, request: Value) -> Call {
        let (id, (sender, events)) = (self.next_id.fetch_add(1, Ordering::Relaxed), channel());
        if let Some(routes) = self.routes.lock().unwrap().as_mut() {
            routes.insert(id, sender);
        }
        let call = Call {
            agent: Arc::clone(self),
            id,
            events,
            early: VecDeque::new(),
            is_signalled: false,
            keys: None,
        };
        call.send(request);
        call
    }

    /// Creates an executor, or returns the event `error`.
    pub fn try_open(self: &Arc<Self>, store: &Value, options: &Value) -> Result<Executor, Value> {
        let mut call = self.request(json!({"do": "open", "store": store, "options": options}));
        // The agent may still be starting.
        call.receive(5 * TIMEOUT);
        match call.next_event() {
            event if event["event"] == "opened" => Ok(Executor {
                agent: Arc::clone(self),
                id: call.id,
                prefix: options["prefix"].as_str().unwrap_or_default().to_owned(),
                has_resolver: false,
            }),
            event => Err(event),
        }
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.process.signal(Signal::KILL);
    }
}

/// An executor inside an agent.
pub struct Executor {
    agent: Arc<Agent>,
    id: u64,
    prefix: String,
    has_resolver: bool,
}

impl Executor {
    /// Gives each later call a resolver.
    pub fn resolving(mut self) -> Executor {
        self.has_resolver = true;
        self
    }

    /// Begins a call with further `fields` of the request `run`.
    pub fn run_with(&self, key: &str, fields: Value) -> Call {
        let request = json!({"do": "run", "executor": self.id, "key": key, "resolver": self.has_resolver});
        let mut call = self.agent.request(merged(request, fields));
        call.keys = Some(Keys {
            own: key.to_owned(),
            full: format!("{}{key}", self.prefix),
        });
        call
    }

    /// Begins a call whose work takes no operation.
    pub fn run(&self, key: &str) -> Call {
        self.run_with(key, json!({}))
    }

    /// Begins a call whose work takes an operation.
    pub fn operate(&self, key: &str) -> Call {
        self.run_with(key, json!({"operation": true}))
    }

    /// Asserts that the work of a call begins.
    #[track_caller]
    pub fn began(&self, key: &str) -> Call {
        let mut call = self.run(key);
        call.expect("began");
        call
    }

    /// Asserts that the work of a call with an operation begins.
    #[track_caller]
    pub fn operating(&self, key: &str) -> Call {
        self.operating_with(key, json!({}))
    }

    /// Like [`Executor::operating`], with further `fields` of the request `run`.
    #[track_caller]
    pub fn operating_with(&self, key: &str, fields: Value) -> Call {
        let mut call = self.run_with(key, merged(json!({"operation": true}), fields));
        call.expect("began");
        call
    }

    /// Asserts that a call runs its work, and stores the value 7.
    #[track_caller]
    pub fn executes(&self, key: &str) {
        self.began(key).returns(7).expect("executed 7");
    }

    /// Begins a sweep of the operations with this name.
    pub fn sweep(&self, name: &str) -> Call {
        self.agent
            .request(json!({"do": "sweep", "executor": self.id, "name": name}))
    }

    /// How often the executor has counted `outcome`.
    #[track_caller]
    pub fn count(&self, outcome: &str) -> u64 {
        let mut call = self
            .agent
            .request(json!({"do": "count", "executor": self.id, "outcome": outcome}));
        call.expect_any("count")["value"].as_u64().unwrap()
    }

    /// Begins to wait for the confirmer.
    pub fn idle(&self) -> Call {
        self.agent.request(json!({"do": "idle", "executor": self.id}))
    }
}

/// A request and its events.
pub struct Call {
    agent: Arc<Agent>,
    id: u64,
    events: Receiver<Value>,
    /// The events that arrived before the awaited signal.
    early: VecDeque<Value>,
    is_signalled: bool,
    /// Present for the request `run`.
    keys: Option<Keys>,
}

/// A call's key, without and with its prefix.
struct Keys {
    own: String,
    full: String,
}

impl Call {
    /// Sends an instruction to the work or to the resolver.
    pub fn send(&self, mut instruction: Value) {
        instruction["id"] = self.id.into();
        let line = format!("{instruction}\n");
        // An agent that has exited fails the wait for its next event.
        drop(self.agent.input.lock().unwrap().write_all(line.as_bytes()));
    }

    /// Sends an instruction without fields, such as `fail`.
    pub fn tell(&mut self, what: &str) -> &mut Call {
        self.send(json!({"do": what}));
        self
    }

    /// Makes the work or the resolver return `value`.
    pub fn returns(&mut self, value: impl Into<Value>) -> &mut Call {
        self.send(json!({"do": "return", "value": value.into()}));
        self
    }

    /// The next event other than `signalled`, whose order differs between libraries. `None` after the agent's exit or
    /// after `timeout`.
    pub fn try_next(&mut self, timeout: Duration) -> Option<Value> {
        while self.early.is_empty() {
            self.receive(timeout)?;
        }
        self.early.pop_front()
    }

    fn receive(&mut self, timeout: Duration) -> Option<()> {
        match self.events.recv_timeout(timeout).ok()? {
            event if event["event"] == "signalled" => self.is_signalled = true,
            event => self.early.push_back(event),
        }
        Some(())
    }

    /// Asserts that an event other than `signalled` arrives, and returns it.
    #[track_caller]
    pub fn next_event(&mut self) -> Value {
        match self.try_next(TIMEOUT) {
            Some(event) => checked(event, self.keys.as_ref()),
            None => panic!(
                "no event arrived; the agent's log:\n{}",
                self.agent.process.stderr()
            ),
        }
    }

    /// Asserts the [`summary`] of the next event, and returns the event.
    #[track_caller]
    pub fn expect(&mut self, expected: &str) -> Value {
        let event = self.next_event();
        assert!(
            summary(&event) == expected,
            "expected `{expected}`, got {:.500}",
            event.to_string()
        );
        event
    }

    /// Asserts only the name of the next event, and returns the event.
    #[track_caller]
    pub fn expect_any(&mut self, name: &str) -> Value {
        let event = self.next_event();
        assert!(event["event"] == name, "expected `{name}`, got {event}");
        event
    }

    /// Whether the work has got the signal of a lost hold so far.
    pub fn is_signalled(&mut self) -> bool {
        while self.receive(Duration::ZERO).is_some() {}
        self.is_signalled
    }

    /// Waits for the signal of a lost hold.
    #[track_caller]
    pub fn signalled(&mut self) -> &mut Call {
        while !self.is_signalled {
            assert!(
                self.receive(TIMEOUT).is_some(),
                "the work got no signal; events: {:?}",
                self.early
            );
        }
        self
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if let Some(routes) = self.agent.routes.lock().unwrap().as_mut() {
            routes.remove(&self.id);
        }
    }
}

/// Asserts what holds for each error of each case.
#[track_caller]
fn checked(event: Value, keys: Option<&Keys>) -> Value {
    if event["event"] == "error" {
        let permanent = [
            "invalid",
            "conflict",
            "superseded",
            "unstorable",
            "undecodable",
            "key_destroyed",
        ];
        let is_retryable = !permanent.iter().any(|kind| event["kind"] == *kind);
        assert!(
            event["retryable"] == is_retryable,
            "`retryable` is wrong in {:.500}",
            event.to_string()
        );
        // Another call may have run the operation. The library cannot deny that, and a new key could repeat it.
        let message = event["message"].as_str().unwrap();
        for claim in ["new key", "the work did not run"] {
            assert!(!message.contains(claim), "{message}");
        }
        let quotes = quotes_of(event["kind"].as_str().unwrap());
        assert!(
            quotes.is_empty() || quotes.iter().any(|quote| message.contains(quote)),
            "troubleshooting.md quotes {quotes:?}, but the message is: {message:.500}"
        );
        // The work's own error is unchanged, and an invalid argument may be the key itself.
        if let Some(keys) = keys.filter(|_| event["kind"] != "work" && event["kind"] != "invalid") {
            assert!(
                event["key"] == keys.own && message.contains(&keys.full),
                "the key is missing in {:.500}",
                event.to_string()
            );
        }
    }
    event
}

/// The event's name, kind and value, such as `executed 7` or `error abandoned`.
pub fn summary(event: &Value) -> String {
    let names = ["event", "kind"].map(|field| event[field].as_str().map(str::to_owned));
    let value = Some(&event["value"]).filter(|value| !value.is_null());
    let unstored = (event["stored"] == false).then(|| "unstored".to_owned());
    let words = names.into_iter().chain([value.map(Value::to_string), unstored]);
    Vec::from_iter(words.flatten()).join(" ")
}

/// The system clock in Unix milliseconds, for `created_at_ms`.
pub fn now_ms() -> u64 {
    let since_1970 = SystemTime::UNIX_EPOCH.elapsed().unwrap();
    since_1970.as_millis().try_into().unwrap()
}

/// Asserts the error `invalid` with the name of an argument in its message, in the spelling of any language.
#[track_caller]
pub(crate) fn assert_invalid(error: &Value, name: &str) {
    let letters = |text: &str| text.to_lowercase().replace('_', "");
    assert!(
        error["kind"] == "invalid" && letters(&error["message"].to_string()).contains(&letters(name)),
        "expected `invalid` for {name}, got {error}"
    );
}

/// Adds the fields of the object `more` to `base`.
pub(crate) fn merged(mut base: Value, more: Value) -> Value {
    if let (Value::Object(base), Value::Object(more)) = (&mut base, more) {
        base.extend(more);
    }
    base
}

/// The words under which a user finds this kind of error in the guide. They are the same in all languages.
fn quotes_of(kind: &str) -> Vec<&'static str> {
    let sections = include_str!("../../../docs/guides/troubleshooting.md").split("\n### ");
    sections
        .filter(|section| section.split([',', '\n']).next() == Some(kind))
        .flat_map(str::lines)
        .filter_map(|line| line.strip_prefix("* `")?.strip_suffix('`'))
        .collect()
}

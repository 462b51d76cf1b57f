//! The case runner, and the traits that a target implements.

use std::collections::BTreeMap;
use std::time::Duration;

use idem_protocol::resp::value::Value;

use super::case::{Case, CaseFile, CaseStep, Scope};
use super::pattern::show;

/// A connection to a [`Target`].
pub trait Connection {
    /// Sends a command without waiting for its reply.
    fn send(&mut self, args: &[&[u8]]) -> Result<(), String>;
    /// The next reply, in the order of the commands.
    fn receive(&mut self) -> Result<Value, String>;
}

/// The system under test.
pub trait Target {
    /// The connection type.
    type Connection: Connection;
    /// A new connection, in RESP2 and on database 0.
    fn connect(&mut self) -> Self::Connection;
    /// Sleeps, or advances the target's simulated clock.
    fn idle(&mut self, time: Duration);
    /// Crashes and restarts the target. Acknowledged writes survive; connections do not.
    fn restart(&mut self);
    /// Whether cases of this scope apply to the target. All cases apply to idemd.
    fn supports(&self, _scope: &Scope) -> bool {
        true
    }
}

/// The result of a run.
#[derive(Debug, Default)]
pub struct Report {
    /// Cases run, counted once per protocol.
    pub cases: usize,
    /// Cases skipped, counted once per protocol.
    pub skipped: usize,
    /// One message per failed case: file, line, expected and actual reply.
    pub failures: Vec<String>,
}

/// The values of `$ttl` in the attempts of a case.
const TTLS_MS: [u32; 6] = [30, 120, 480, 1920, 7680, 30_720];

/// Polling for an expiry stops after 40 seconds, which is beyond any deadline in the cases.
const POLLS: u32 = 8000;
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Runs every case in RESP2 and RESP3.
pub fn run<T: Target>(target: &mut T, files: &[CaseFile]) -> Report {
    let mut report = Report::default();
    for protocol in ["2", "3"] {
        for file in files {
            for case in &file.cases {
                if !target.supports(&case.scope) {
                    report.skipped += 1;
                    continue;
                }
                report.cases += 1;
                if let Err(failure) = run_case(target, protocol, case) {
                    let location = format!("{}:{}", file.name, failure.0);
                    report.failures.push(format!(
                        "{location} (RESP{protocol}, `{}`): {}",
                        case.title, failure.1
                    ));
                }
            }
        }
    }
    report
}

fn run_case<T: Target>(target: &mut T, protocol: &'static str, case: &Case) -> Result<(), Failure> {
    for ttl_ms in TTLS_MS {
        let run = Run {
            target,
            protocol,
            connections: BTreeMap::new(),
        };
        if run.case(case, ttl_ms)? == Attempt::Passed {
            return Ok(());
        }
    }
    Err((case.line, "the key expired too early in every attempt".to_owned()))
}

#[derive(PartialEq, Eq)]
enum Attempt {
    Passed,
    /// A key expired before the case had used it, so the attempt proves nothing.
    TooSlow,
}

struct Run<'t, T: Target> {
    target: &'t mut T,
    protocol: &'static str,
    connections: BTreeMap<String, T::Connection>,
}

type Failure = (usize, String);

impl<T: Target> Run<'_, T> {
    fn case(mut self, case: &Case, ttl_ms: u32) -> Result<Attempt, Failure> {
        let ttl_ms = ttl_ms.to_string();
        // The flush sets the horizon. Redis answers the second command with an error, which does no harm.
        for reset in [&[b"FLUSHALL".as_slice()][..], &[b"HORIZON", b"CLEAR"]] {
            self.call("a", reset).map_err(|error| (case.line, error))?;
        }
        let mut sent: BTreeMap<&str, std::collections::VecDeque<&[Vec<u8>]>> = BTreeMap::new();
        for (line, step) in &case.steps {
            let at = |error: String| (*line, error);
            match step {
                CaseStep::Send { connection, args } => {
                    let borrowed: Vec<&[u8]> = args
                        .iter()
                        .map(|arg| if arg == b"$ttl" { ttl_ms.as_bytes() } else { arg })
                        .collect();
                    self.connection(connection)
                        .map_err(at)?
                        .send(&borrowed)
                        .map_err(at)?;
                    sent.entry(connection).or_default().push_back(args);
                }
                CaseStep::Expect {
                    connection,
                    pattern,
                    text,
                } => {
                    let reply = self.connection(connection).map_err(at)?.receive().map_err(at)?;
                    let args = sent
                        .get_mut(connection.as_str())
                        .and_then(std::collections::VecDeque::pop_front);
                    if !pattern.matches(&reply) {
                        let command = args.map(show_command).unwrap_or_default();
                        return Err((
                            *line,
                            format!("`{command}` answered {}, not {text}", show(&reply)),
                        ));
                    }
                }
                CaseStep::Message {
                    connection,
                    pattern,
                    text,
                } => {
                    let message = self.connection(connection).map_err(at)?.receive().map_err(at)?;
                    if !pattern.matches(&message) {
                        return Err((*line, format!("received {}, expected {text}", show(&message))));
                    }
                }
                CaseStep::UntilExpired(key) => self.wait_for_expiry(key).map_err(at)?,
                CaseStep::RepeatIfExpired(key) => {
                    if self.call("a", &[b"EXISTS", key]).map_err(at)? == Value::Int(0) {
                        return Ok(Attempt::TooSlow);
                    }
                }
                CaseStep::Restart => {
                    self.connections.clear();
                    self.target.restart();
                }
            }
        }
        Ok(Attempt::Passed)
    }

    fn connection(&mut self, name: &str) -> Result<&mut T::Connection, String> {
        if !self.connections.contains_key(name) {
            let mut connection = self.target.connect();
            connection.send(&[b"HELLO", self.protocol.as_bytes()])?;
            let reply = connection.receive()?;
            if reply
                .entry(b"proto")
                .and_then(Value::as_int)
                .map(|proto| proto.to_string())
                .as_deref()
                != Some(self.protocol)
            {
                return Err(format!("HELLO {} answered {}", self.protocol, show(&reply)));
            }
            self.connections.insert(name.to_owned(), connection);
        }
        Ok(self
            .connections
            .get_mut(name)
            .expect("the connection was inserted above"))
    }

    fn call(&mut self, connection: &str, args: &[&[u8]]) -> Result<Value, String> {
        let connection = self.connection(connection)?;
        connection.send(args)?;
        connection.receive()
    }

    fn wait_for_expiry(&mut self, key: &[u8]) -> Result<(), String> {
        for _ in 0..POLLS {
            match self.call("a", &[b"EXISTS", key])? {
                Value::Int(0) => return Ok(()),
                Value::Int(1) => self.target.idle(POLL_INTERVAL),
                other => return Err(format!("EXISTS answered {}", show(&other))),
            }
        }
        Err("the key did not expire".to_owned())
    }
}

fn show_command(args: &[Vec<u8>]) -> String {
    args.iter()
        .map(|arg| show(&Value::Bulk(arg.clone())))
        .collect::<Vec<_>>()
        .join(" ")
}

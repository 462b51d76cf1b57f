//! The sources of the decisions of `resolve --prefix`.

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Interval, MissedTickBehavior, interval};

use super::action::{Action, Decision};
use super::args::Args;
use super::ask::{Program, TIMEOUT};
use super::stream::{Settings, StreamProgram};
use crate::exit::Result;
use crate::operation::Operation;
use crate::result;

const PROGRAMS_AT_ONCE: usize = 8;

pub(super) enum Decider<'a> {
    Abort,
    Postpone {
        ms: u64,
    },
    /// The bytes of `--completed`. Each key gets them in the form that it needs.
    Complete(&'a Args, &'a [u8]),
    Program(Program<'a>, Pace),
    Stream(Box<Mutex<StreamProgram>>, Pace),
}

impl<'a> Decider<'a> {
    /// Starts the program of `--stream`. `result` has the bytes of `--completed`.
    pub(super) fn new(args: &'a Args, prefix: &[u8], result: Option<&'a [u8]>) -> Result<Decider<'a>> {
        Ok(match (&args.ask, result, args.postpone) {
            (Some(path), ..) if args.stream => {
                let settings = Settings {
                    accepts_raw: args.raw,
                    reads_binary_keys: args.binary_keys,
                    timeout: TIMEOUT,
                };
                let program = StreamProgram::start(path, settings)?;
                Decider::Stream(Box::new(Mutex::new(program)), Pace::new(args.rate))
            }
            (Some(path), ..) => {
                let program = Program {
                    path,
                    prefix_bytes: prefix.len(),
                    accepts_raw: args.raw,
                    reads_binary_keys: args.binary_keys,
                };
                Decider::Program(program, Pace::new(args.rate))
            }
            (_, Some(result), _) => Decider::Complete(args, result),
            (.., Some(ms)) => Decider::Postpone { ms },
            (None, None, None) => Decider::Abort,
        })
    }

    /// The number of calls of [`Decider::decide`] that may run at a time.
    pub(super) fn concurrency(&self) -> usize {
        match self {
            Decider::Program(..) => PROGRAMS_AT_ONCE,
            _ => 1,
        }
    }

    /// `id` is the operation's derived id, if it is known. Fails if no further operation can get a decision.
    pub(super) async fn decide(&self, operation: &Operation, id: Option<&str>) -> Result<Decision> {
        match self {
            Decider::Abort => Ok(Ok(Action::Abort)),
            Decider::Postpone { ms } => Ok(Ok(Action::Postpone { ms: *ms })),
            Decider::Complete(args, bytes) => {
                let result =
                    result::encode_checked(operation.attempt(), bytes.to_vec(), args.response(), args.raw);
                Ok(result.map(Action::Complete))
            }
            Decider::Program(program, pace) => {
                pace.wait().await;
                program.ask(operation, id).await
            }
            Decider::Stream(program, pace) => {
                pace.wait().await;
                program.lock().await.ask(operation, id).await
            }
        }
    }

    pub(super) async fn finish(self) {
        if let Decider::Stream(program, _) = self {
            program.into_inner().finish().await;
        }
    }
}

/// Spaces the questions of `--ask`. A provider that gets too many also rejects the requests of the workers.
pub(super) struct Pace(Mutex<Interval>);

impl Pace {
    fn new(questions_per_second: u32) -> Pace {
        let mut turns = interval(Duration::from_secs(1) / questions_per_second);
        // A slow answer or a failover must not be followed by a burst.
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Pace(Mutex::new(turns))
    }

    /// Returns when the next question may begin.
    async fn wait(&self) {
        self.0.lock().await.tick().await;
    }
}

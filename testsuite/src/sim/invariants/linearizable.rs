//! The [model](crate::model) explains every reply.
//!
//! This check reads no log, and measures lifetimes in true time. It alone notices a new primary that keeps every record but
//! expires it by its own wall clock, a fencing token from a time that a restart takes back, and a key that a move has lost.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::{Violation, named};
use crate::model::{self, Call, Clocks, Command, Outcome};
use crate::sim::clients::Reply;

/// The calls by the id of their request. A request that no node has executed needs no call.
pub(in crate::sim) struct History {
    /// Stands for the virtual time 0.
    origin: Instant,
    calls: BTreeMap<u64, Call>,
}

impl Default for History {
    fn default() -> History {
        History {
            origin: Instant::now(),
            calls: BTreeMap::new(),
        }
    }
}

impl History {
    fn time(&self, ms: u64) -> Instant {
        self.origin + Duration::from_millis(ms)
    }

    /// If no reply follows, the command has taken effect by now, or never does.
    pub(in crate::sim) fn note_execution(&mut self, id: u64, command: Command, sent_at: u64, now: u64) {
        let call = Call {
            client: id,
            node: None,
            command,
            outcome: Outcome::Interrupted,
            sent: self.time(sent_at),
            ended: self.time(now),
        };
        self.calls.insert(id, call);
    }

    pub(in crate::sim) fn note_reply(&mut self, reply: &Reply, now: u64) -> &Call {
        let ended = self.time(now);
        let call = self
            .calls
            .get_mut(&reply.request.id)
            .expect("the request was executed");
        call.outcome = Outcome::Answered(reply.value.clone());
        call.ended = ended;
        call
    }

    pub(in crate::sim) fn check(self, clocks: Clocks) -> Result<(), Violation> {
        let violations = model::violations(&Vec::from_iter(self.calls.into_values()), clocks);
        named("linearizable", violations.into_iter().next().map_or(Ok(()), Err))
    }
}

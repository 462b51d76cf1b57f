//! The [model](crate::model) explains every reply.
//!
//! This check reads no log, and measures lifetimes in true time. It alone notices a new primary that keeps every record but
//! expires it by its own wall clock, and a key that a move has lost.
//!
//! A real client knows only that its command ran between the send and the reply. During a fault, dozens of calls for one key
//! overlap, and the search for their order would not end. The simulator knows the moment of each execution, and gives the
//! model only that. This is stricter, and it holds because a primary answers only what it has executed before its replacement.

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
    /// If no reply follows, the command has taken effect now, or never does.
    pub(in crate::sim) fn note_execution(&mut self, id: u64, command: Command, now: u64) {
        // The nanoseconds keep the order within a millisecond.
        let time = self.origin + Duration::from_millis(now) + Duration::from_nanos(self.calls.len() as u64);
        let call = Call {
            client: id,
            node: None,
            command,
            outcome: Outcome::Interrupted,
            sent: time,
            ended: time,
        };
        self.calls.insert(id, call);
    }

    pub(in crate::sim) fn note_reply(&mut self, reply: &Reply) -> &Call {
        let call = self
            .calls
            .get_mut(&reply.request.id)
            .expect("the request was executed");
        call.outcome = Outcome::Answered(reply.value.clone());
        call
    }

    pub(in crate::sim) fn check(self, clocks: Clocks) -> Result<(), Violation> {
        let violations = model::violations(&Vec::from_iter(self.calls.into_values()), clocks);
        named("linearizable", violations.into_iter().next().map_or(Ok(()), Err))
    }
}

//! The state of `CLIENT PAUSE`, which holds back writes.
//!
//! A paused command has no effect yet. It stays in the query buffer and runs at the first tick after the pause. Expired
//! keys are absent for reads as usual, but the server removes them only after the pause.

use idem_engine::Session;
use idem_protocol::UnixMs;
use idem_protocol::command::{CommandId, Flags, Route, resolve};

/// The end of the current pause, if any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pause(Option<UnixMs>);

impl Pause {
    /// Starts or extends a pause. As in Redis, overlapping pauses last until the later end.
    pub fn begin(&mut self, until: UnixMs) {
        self.0 = self.0.max(Some(until));
    }

    /// Ends the pause.
    pub fn end(&mut self) {
        self.0 = None;
    }

    /// Whether the time is over, but the paused commands still wait.
    pub fn has_expired(&self, now: UnixMs) -> bool {
        self.0.is_some_and(|end| now >= end)
    }

    /// The milliseconds left, or 0 without a pause.
    pub fn left_ms(&self, now: UnixMs) -> u64 {
        self.0.map_or(0, |end| end.get().saturating_sub(now.get()))
    }

    /// Whether the command must wait. As in Redis, this also applies to a write that MULTI would only queue.
    pub fn blocks(&self, route: Route, session: &Session, now: UnixMs) -> bool {
        self.left_ms(now) > 0
            && (may_write(route) || (route.spec.id == CommandId::Exec && queue_may_write(session)))
    }
}

fn queue_may_write(session: &Session) -> bool {
    let queued = session.queued().into_iter().flat_map(|queue| queue.iter());
    queued.filter_map(|args| resolve(args).ok()).any(may_write)
}

fn may_write(route: Route) -> bool {
    route.flags().contains(Flags::WRITE)
}

#[cfg(test)]
mod tests {
    use idem_protocol::UnixMs;

    use super::Pause;

    #[test]
    fn overlapping_pauses_use_the_later_end() {
        for (first, second, until) in [
            (20, 30, Some(30)),
            (30, 20, Some(30)),
            (12, 15, Some(15)),
            (12, 13, Some(13)),
        ] {
            let mut pause = Pause::default();
            pause.begin(UnixMs::new(first));
            pause.begin(UnixMs::new(second));
            assert_eq!(pause.0, until.map(UnixMs::new), "{first}, {second}");
        }
    }
}

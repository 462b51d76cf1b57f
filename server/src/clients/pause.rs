//! The state of `CLIENT PAUSE`.
//!
//! A paused command has no effect yet. It stays in the query buffer and runs when the pause ends. Keys still expire
//! during a pause.
//!
//! Unlike in Redis, `CLIENT PAUSE` and `CLIENT UNPAUSE` are never paused, so an operator can always end a pause.

use idem_engine::Session;
use idem_protocol::UnixMs;
use idem_protocol::command::{CommandId, Flags, Route, SubcommandId, resolve};

/// The commands that a pause blocks, ordered from narrow to wide.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PauseScope {
    /// Write commands, PUBLISH, and an EXEC that contains one of them.
    Writes,
    /// All commands except `CLIENT PAUSE`, `CLIENT UNPAUSE` and the start of a link.
    All,
}

/// The end and scope of the current pause, if any.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pause(Option<(UnixMs, PauseScope)>);

impl Pause {
    /// Starts or extends a pause. As in Redis, overlapping pauses combine to the later end and the wider scope.
    pub fn begin(&mut self, until: UnixMs, scope: PauseScope, now: UnixMs) {
        let running = self.0.filter(|(end, _)| now < *end);
        let (end, before) = running.unwrap_or((until, scope));
        self.0 = Some((end.max(until), before.max(scope))).filter(|(end, _)| now < *end);
    }

    /// Ends the pause.
    pub fn end(&mut self) {
        self.0 = None;
    }

    /// The end of the pause, which may be in the past.
    pub fn until(&self) -> Option<UnixMs> {
        self.0.map(|(end, _)| end)
    }

    /// The scope and the milliseconds left of a running pause.
    pub fn running(&self, now: UnixMs) -> Option<(PauseScope, u64)> {
        let (end, scope) = self.0.filter(|(end, _)| now < *end)?;
        Some((scope, end.get() - now.get()))
    }

    /// Whether the command must wait. As in Redis, this also applies to a command that MULTI would only queue.
    pub fn blocks(&self, route: Route, session: &Session, now: UnixMs) -> bool {
        match self.0 {
            Some((end, scope)) if now < end => match scope {
                // A link must be able to log in and start during a pause.
                PauseScope::All => {
                    !controls_pause(route) && !matches!(route.spec.id, CommandId::Auth | CommandId::Idemrepl)
                }
                PauseScope::Writes if route.spec.id == CommandId::Exec => queue_may_write(session),
                PauseScope::Writes => may_write(route),
            },
            _ => false,
        }
    }
}

fn controls_pause(route: Route) -> bool {
    let sub = route.subcommand.map(|sub| sub.id);
    matches!(sub, Some(SubcommandId::ClientPause | SubcommandId::ClientUnpause))
}

fn queue_may_write(session: &Session) -> bool {
    let queued = session.queued().into_iter().flat_map(|queue| queue.iter());
    queued.filter_map(|args| resolve(args).ok()).any(may_write)
}

/// PUBLISH counts as a write, because a message may announce one.
fn may_write(route: Route) -> bool {
    route.spec.id == CommandId::Publish || route.flags().contains(Flags::WRITE)
}

#[cfg(test)]
mod tests {
    use idem_engine::Session;
    use idem_protocol::UnixMs;
    use idem_protocol::command::resolve;
    use idem_protocol::resp::Args;

    use super::{Pause, PauseScope};

    fn ms(ms: u64) -> UnixMs {
        UnixMs::new(ms)
    }

    fn blocked(pause: Pause, line: &str, now: u64) -> bool {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let route = resolve(Args::from(words.as_slice())).unwrap();
        pause.blocks(route, &Session::default(), ms(now))
    }

    #[test]
    fn each_scope_blocks_its_commands() {
        let (mut writes, mut all) = (Pause::default(), Pause::default());
        writes.begin(ms(20), PauseScope::Writes, ms(10));
        all.begin(ms(20), PauseScope::All, ms(10));
        for (line, by_writes, by_all) in [
            ("SET k v", true, true),
            ("IDEM k BEGIN f o 1000", true, true),
            ("IDEM k INSPECT", false, true),
            ("ONCE k 1", true, true),
            ("FLUSHALL", true, true),
            ("GET k", false, true),
            ("PING", false, true),
            ("PUBLISH c m", true, true),
            ("CLIENT LIST", false, true),
            ("CLIENT PAUSE 1", false, false),
            ("client unpause", false, false),
        ] {
            assert_eq!(blocked(writes, line, 19), by_writes, "{line}");
            assert_eq!(blocked(all, line, 19), by_all, "{line}");
            assert!(!blocked(writes, line, 20) && !blocked(all, line, 20), "{line}");
            assert!(!blocked(Pause::default(), line, 19), "{line}");
        }
    }

    #[test]
    fn overlapping_pauses_use_the_later_end_and_the_wider_scope() {
        let scopes = [PauseScope::Writes, PauseScope::All];
        for (first, second) in scopes.iter().flat_map(|a| scopes.map(|b| (*a, b))) {
            for (first_end, second_end) in [(20, 30), (30, 20), (30, 0), (12, 15), (15, 12)] {
                let mut pause = Pause::default();
                pause.begin(ms(first_end), first, ms(10));
                pause.begin(ms(second_end), second, ms(13));
                let runs = first_end > 13;
                let end = if runs {
                    first_end.max(second_end)
                } else {
                    second_end
                };
                let scope = if runs { first.max(second) } else { second };
                for now in 13..35 {
                    let case = (first, first_end, second, second_end, now);
                    assert_eq!(blocked(pause, "SET k v", now), now < end, "{case:?}");
                    let blocks_all = scope == PauseScope::All && now < end;
                    assert_eq!(blocked(pause, "GET k", now), blocks_all, "{case:?}");
                }
                pause.end();
                assert_eq!((pause.until(), blocked(pause, "SET k v", 13)), (None, false));
            }
        }
    }

    #[test]
    fn a_zero_length_pause_has_no_effect() {
        let mut pause = Pause::default();
        pause.begin(ms(10), PauseScope::All, ms(10));
        assert_eq!(pause.until(), None);
    }
}

//! A connection's cached copy of the size limits that every command needs.

use std::rc::Rc;

use idem_protocol::resp::decode::Limits;

use crate::config::{Options, SharedOptions};

/// Above this many unsent bytes, messages stay in the Pub/Sub queue, where subscribers share their memory.
pub(super) const MESSAGES_UNSENT_BYTES_MAX: usize = 256 << 10;

#[derive(Debug)]
pub(super) struct ClientLimits {
    /// The options that the limits were computed from.
    options: Rc<Options>,
    pub(super) decoder: Limits,
    /// Maximum bytes of an incomplete command, or of commands that wait under backpressure.
    pub(super) query_bytes: usize,
    /// Execution stops above this many unsent bytes.
    pub(super) output_bytes: usize,
}

impl ClientLimits {
    pub(super) fn new(options: Rc<Options>) -> ClientLimits {
        // A command with one maximum-size argument must fit even if the two options are equal.
        let longest = options.proto_max_bulk_len.saturating_add(Limits::INLINE_BYTES);
        ClientLimits {
            decoder: Limits::with_bulk_bytes(options.proto_max_bulk_len),
            query_bytes: options.client_query_buffer_limit.max(longest),
            output_bytes: options.client_output_buffer_limit,
            options,
        }
    }

    /// Picks up changes from CONFIG SET. A partly received command keeps its input limits, so an accepted length stays
    /// valid.
    pub(super) fn refresh(&mut self, options: &SharedOptions, between_commands: bool) {
        if options.is_current(&self.options) {
            return;
        }
        if between_commands {
            *self = ClientLimits::new(options.get());
        } else {
            self.output_bytes = options.get().client_output_buffer_limit;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::ClientLimits;
    use crate::config::{Changes, Configuration, Options};

    #[test]
    fn a_partial_command_keeps_its_limits() {
        let mut config = Configuration::new(Options::default(), None);
        let shared = config.shared();
        let mut limits = ClientLimits::new(Rc::clone(config.options()));
        let check = |limits: &ClientLimits, query: usize, output: usize| {
            assert_eq!((limits.query_bytes, limits.output_bytes), (query, output));
        };
        check(&limits, 32 << 20, 64 << 20);
        let changes = [
            ("proto-max-bulk-len", "1048576"),
            ("client-query-buffer-limit", "2097152"),
            ("client-output-buffer-limit", "3145728"),
        ];
        config.apply(&Changes::new(
            changes.map(|(name, value)| (name, value.to_owned())).into(),
        ));
        limits.refresh(&shared, false);
        check(&limits, 32 << 20, 3 << 20);
        limits.refresh(&shared, true);
        check(&limits, 2 << 20, 3 << 20);
    }
}

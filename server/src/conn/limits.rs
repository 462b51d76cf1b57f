//! A connection's cached copy of the size limits that every command needs.

use std::rc::Rc;

use idem_protocol::resp::ProtocolError;
use idem_protocol::resp::decode::Limits;

use crate::clients::{LOGIN_LIMITS, Login};
use crate::config::Options;

const QUERY_BYTES_BEFORE_LOGIN: usize = 32 << 10;
const OUTPUT_BYTES_BEFORE_LOGIN: usize = 4 << 10;

#[derive(Debug)]
pub(super) struct ClientLimits {
    /// The options that the limits were computed from.
    options: Rc<Options>,
    pub(super) is_before_login: bool,
    pub(super) decoder: Limits,
    /// Maximum bytes of an incomplete command, or of commands that wait under backpressure.
    pub(super) query_bytes: usize,
    /// Execution stops above this many unsent bytes.
    pub(super) output_bytes: usize,
}

impl ClientLimits {
    #[cold]
    pub(super) fn new(options: Rc<Options>, is_before_login: bool) -> ClientLimits {
        if is_before_login {
            return ClientLimits {
                options,
                is_before_login,
                decoder: LOGIN_LIMITS,
                query_bytes: QUERY_BYTES_BEFORE_LOGIN,
                output_bytes: OUTPUT_BYTES_BEFORE_LOGIN,
            };
        }
        // A command with one maximum-size argument must fit even if the two options are equal.
        let longest = options.proto_max_bulk_len.saturating_add(Limits::INLINE_BYTES);
        ClientLimits {
            decoder: Limits::with_bulk_bytes(options.proto_max_bulk_len),
            query_bytes: options.client_query_buffer_limit.max(longest),
            output_bytes: options.client_output_buffer_limit,
            options,
            is_before_login,
        }
    }

    /// The text of a protocol error.
    pub(super) fn describe(&self, error: ProtocolError) -> String {
        match error {
            ProtocolError::InvalidMultibulkLength if self.is_before_login => {
                "Protocol error: unauthenticated multibulk length".to_owned()
            }
            ProtocolError::InvalidBulkLength if self.is_before_login => {
                "Protocol error: unauthenticated bulk length".to_owned()
            }
            ProtocolError::InvalidBulkLength => format!(
                "{error}; an argument may have at most {} bytes (proto-max-bulk-len)",
                self.options.proto_max_bulk_len
            ),
            _ => error.to_string(),
        }
    }

    /// The text of the protocol error for a command above [`ClientLimits::query_bytes`].
    pub(super) fn describe_long_command(&self) -> String {
        if self.is_before_login {
            return "Protocol error: the command is too long before login".to_owned();
        }
        let limit = self.options.client_query_buffer_limit;
        format!("Protocol error: the command exceeds client-query-buffer-limit ({limit} bytes)")
    }

    /// Picks up a login and changes from CONFIG SET. A partly received command keeps its input limits, so an accepted
    /// length stays valid.
    #[inline(always)]
    pub(super) fn refresh(&mut self, options: &Rc<Options>, login: &Login, between_commands: bool) {
        if Rc::ptr_eq(options, &self.options) && self.is_before_login == login.is_required() {
            return;
        }
        if between_commands {
            *self = ClientLimits::new(Rc::clone(options), login.is_required());
        } else if !self.is_before_login {
            self.output_bytes = options.client_output_buffer_limit;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::{ClientLimits, Login};
    use crate::config::{Configuration, Options};

    #[test]
    fn a_partial_command_keeps_its_limits() {
        let mut config = Configuration::new(Options::default(), None);
        let mut limits = ClientLimits::new(Rc::clone(config.options()), false);
        let check = |limits: &ClientLimits, query: usize, output: usize| {
            assert_eq!((limits.query_bytes, limits.output_bytes), (query, output));
        };
        check(&limits, 32 << 20, 64 << 20);
        let changes = [
            ("proto-max-bulk-len", "1048576"),
            ("client-query-buffer-limit", "2097152"),
            ("client-output-buffer-limit", "3145728"),
        ];
        let pairs = changes.map(|(name, value)| (name.as_bytes(), value.as_bytes()));
        config.set(&pairs, &|_| None).unwrap();
        limits.refresh(config.options(), &Login::default(), false);
        check(&limits, 32 << 20, 3 << 20);
        limits.refresh(config.options(), &Login::default(), true);
        check(&limits, 2 << 20, 3 << 20);
    }
}

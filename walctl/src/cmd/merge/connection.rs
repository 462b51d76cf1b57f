//! One connection to a primary. It blocks, because the rest of a merge reads files.

use std::time::Duration;

use idem_cli::info::Info;
use idem_client::redis::{self, Cmd, FromRedisValue, Pipeline, RedisError, Value};
use idem_protocol::idem::merge::Shift;
use idem_tool_client::deployment::Deployment;
use idem_tool_client::dialer::{describe, is_full, may_end_with_failover};
use idem_tool_client::primary::Session;
use tokio::runtime::Runtime;

/// The limit for all replies to a batch, which can have a result of 4 MiB, and cross a slow network. A server that is even
/// slower gets the same commands again, which is harmless.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Why a command has no useful reply.
#[derive(Debug)]
pub(super) enum Failure {
    /// A failover or a slot move can end this.
    Unavailable(String),
    /// The disk or the memory is full.
    Full(String),
    /// The command fails again until an operator acts.
    Rejected(String),
}

impl Failure {
    pub(super) fn at(address: &str, error: &RedisError) -> Failure {
        let text = format!("{address}: {}", describe(error));
        if may_end_with_failover(error) {
            Failure::Unavailable(text)
        } else if is_full(error) {
            Failure::Full(text)
        } else {
            Failure::Rejected(text)
        }
    }
}

pub(super) struct Connection {
    runtime: &'static Runtime,
    session: Session,
    /// The node's clock minus its system clock.
    pub(super) clock_offset_ms: i64,
    /// The node's `proto-max-bulk-len`.
    pub(super) argument_bytes_max: Option<u64>,
}

impl Connection {
    pub(super) fn open(
        runtime: &'static Runtime,
        deployment: &Deployment,
        address: &str,
    ) -> Result<Connection, Failure> {
        let session = runtime
            .block_on(Session::open(deployment, address, TIMEOUT))
            .map_err(|error| Failure::at(address, &error))?;
        let clock_offset_ms = session.info.clock_offset_ms.ok_or_else(|| {
            Failure::Rejected(format!(
                "{address} does not report clock_offset_ms; use the walctl of its version"
            ))
        })?;
        let mut connection = Connection {
            runtime,
            session,
            clock_offset_ms,
            argument_bytes_max: None,
        };
        let options: Vec<u8> = connection.call(redis::cmd("INFO").arg("comparison"))?;
        connection.argument_bytes_max = Info::parse(options).data_option("proto-max-bulk-len");
        Ok(connection)
    }

    /// As it was when the connection began.
    pub(super) fn info(&self) -> &Info {
        &self.session.info
    }

    pub(super) fn address(&self) -> &str {
        &self.session.source.address
    }

    /// Converts times from a clock with the offset `source_offset_ms` to this node's clock.
    pub(super) fn shift_from(&self, source_offset_ms: Option<i64>) -> Shift {
        let difference_ms = source_offset_ms.map_or(0, |source| self.clock_offset_ms.saturating_sub(source));
        // Offsets vary by the network's delay. Whole seconds keep that noise out of the deadlines, so a second merge offers the same.
        let seconds = difference_ms.saturating_add(500).div_euclid(1000);
        Shift {
            ahead_ms: seconds.saturating_mul(1000),
        }
    }

    /// Sends one command that concerns no database. An error reply is a failure.
    pub(super) fn call<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<T, Failure> {
        let reply = self.runtime.block_on(self.session.query(0, command));
        reply.map_err(|error| Failure::at(self.address(), &error))
    }

    pub(super) fn select(&mut self, db: u8) -> Result<(), Failure> {
        let reply = self.runtime.block_on(self.session.select(db));
        reply.map_err(|error| Failure::at(self.address(), &error))
    }

    /// Sends `commands` together. Returns their replies, among which can be errors.
    pub(super) fn exchange(
        &mut self,
        db: u8,
        commands: impl Iterator<Item = Cmd>,
    ) -> Result<Vec<Value>, Failure> {
        let mut pipeline: Pipeline = redis::pipe();
        pipeline.ignore_errors();
        for command in commands {
            pipeline.add_command(command);
        }
        let replies = self.runtime.block_on(self.session.query_pipeline(db, &pipeline));
        replies.map_err(|error| Failure::at(self.address(), &error))
    }
}

/// The bytes of a reply that is a string.
pub(super) fn bytes_of(reply: &Value) -> Option<&[u8]> {
    match reply {
        Value::BulkString(bytes) => Some(bytes),
        Value::SimpleString(text) => Some(text.as_bytes()),
        _ => None,
    }
}

//! The types of option values.

use std::fmt;

use idem_options::shown;
use idem_transport::{Address, ClientAuth, NodeAddress};
use tracing::level_filters::LevelFilter;

/// The lowest severity that is logged to stderr. `debug` adds each connection.
pub(super) const LOG_LEVELS: &[(&str, LevelFilter)] = &[
    ("error", LevelFilter::ERROR),
    ("warn", LevelFilter::WARN),
    ("info", LevelFilter::INFO),
    ("debug", LevelFilter::DEBUG),
    ("trace", LevelFilter::TRACE),
];

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

impl LogFormat {
    pub(super) const ALL: &[(&str, Self)] = &[("text", Self::Text), ("json", Self::Json)];
}

pub(super) const CLIENT_AUTHS: &[(&str, ClientAuth)] = &[
    ("yes", ClientAuth::Required),
    ("no", ClientAuth::Off),
    ("optional", ClientAuth::Optional),
];

const NAME_BYTES_MAX: usize = 128;

/// The value of `announce`. Without a peer port, the node's entry in `cluster-nodes` has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Announced(pub(super) Address, pub(super) Option<u16>);

impl Announced {
    pub(super) fn parse(text: &str) -> Result<Announced, String> {
        let (client, peer_port) =
            NodeAddress::split(text.trim()).map_err(|error| format!("`{}`: {error}", shown(text)))?;
        Ok(Announced(client, peer_port))
    }
}

impl fmt::Display for Announced {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(out)?;
        self.1.map_or(Ok(()), |port| write!(out, "@{port}"))
    }
}

pub(super) fn parse_nodes(text: &str) -> Result<Vec<NodeAddress>, String> {
    let parse = |text: &str| {
        text.trim()
            .parse()
            .map_err(|error| format!("`{}`: {error}", shown(text)))
    };
    text.split_terminator(',').map(parse).collect()
}

/// Spaces separate the fields of a Sentinel event.
pub(super) fn parse_name(text: &str) -> Result<String, String> {
    if text.len() > NAME_BYTES_MAX || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!(
            "expected 1 to {NAME_BYTES_MAX} ASCII characters without spaces"
        ));
    }
    Ok(text.to_owned())
}

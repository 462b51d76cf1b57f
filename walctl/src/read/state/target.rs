//! How far to replay.

use std::fmt;

use idem_cli::text::Time;
use idem_protocol::{Lsn, UnixMs};

use crate::terminal::output::note;
use crate::terminal::parse;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// The state that a server would recover. Damage is an error.
    End,
    /// Every record up to the first damage, and every readable IdempotencyPut after it.
    Repair,
    /// The records that end at or before this lsn.
    Lsn(Lsn),
    /// The records written at or before this time.
    Time(UnixMs),
}

impl Target {
    /// Whether the target includes a record or snapshot with this end and time.
    pub(crate) fn includes(self, end: Lsn, time: UnixMs) -> bool {
        match self {
            Target::End | Target::Repair => true,
            Target::Lsn(limit) => end <= limit,
            Target::Time(limit) => time <= limit,
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::End | Target::Repair => f.write_str("the end of the log"),
            Target::Lsn(lsn) => write!(f, "lsn {lsn}"),
            Target::Time(time) => Time::from(*time).fmt(f),
        }
    }
}

/// The options that select a point in the log.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Point {
    /// Stop at this lsn, which must be a record boundary.
    #[arg(long, value_name = "LSN", value_parser = parse::lsn)]
    to_lsn: Option<Lsn>,
    /// Stop after the last record written at or before this time (RFC 3339 with offset, or Unix milliseconds).
    #[arg(long, value_name = "TIME", value_parser = parse::time, conflicts_with = "to_lsn")]
    to_time: Option<UnixMs>,
}

impl Point {
    /// Shows the operator how walctl has understood `--to-time`.
    pub(crate) fn note_time(&self) {
        if let Some(time) = self.to_time {
            note!("reading the records until {}", Time::from(time));
        }
    }

    pub(crate) fn target(&self) -> Option<Target> {
        self.to_lsn.map(Target::Lsn).or(self.to_time.map(Target::Time))
    }
}

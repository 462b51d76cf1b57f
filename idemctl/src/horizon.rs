//! A server's horizon: the time before which its log may be incomplete.

use idem_protocol::UnixMs;
use idem_protocol::horizon::{self, HorizonCause, NotLowered};
use idem_tool_client::survey::Info;
use serde::Serialize;

use crate::output::{Remark, duration, time};

/// An older horizon is not shown. It matters only for operations with a longer retention than the default limit.
pub(crate) const HORIZON_AGE_MS_MAX: u64 = 7 * 86_400_000;

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Horizon {
    /// Unix milliseconds, by the server's clock.
    pub(crate) horizon_ms: u64,
    pub(crate) age_ms: u64,
    /// The event that has set it, such as `restore`.
    pub(crate) cause: String,
    /// The time of the last record before the outage that the horizon marks, by the server's clock.
    #[serde(skip)]
    pub(crate) survived_ms: Option<u64>,
    #[serde(skip)]
    is_of_cluster: bool,
    /// Commands have destroyed operations, and no merge is known to have brought them back.
    #[serde(skip)]
    has_deletions: bool,
}

impl Horizon {
    /// `None` if the server has no horizon, or does not report it.
    pub(crate) fn of(info: &Info) -> Option<Horizon> {
        let cause = info.idem_horizon_cause.clone().flatten()?;
        let horizon_ms = info.idem_horizon_ms?;
        Some(Horizon {
            horizon_ms,
            age_ms: info.age_ms(horizon_ms)?,
            cause,
            survived_ms: info.idem_horizon_survived_ms.flatten(),
            is_of_cluster: info.is_cluster_node(),
            has_deletions: info.wal_deletions_to_undo != Some(None),
        })
    }

    /// The horizon to explain among those of several shards: the latest one that marks a loss, or else the latest one.
    ///
    /// A shard that was just added is new, but `--clear` would also clear the horizon of a shard that was restored.
    pub(crate) fn to_explain(horizons: impl Iterator<Item = Horizon>) -> Option<Horizon> {
        horizons.min_by_key(|horizon| (horizon.is_of_new_deployment(), horizon.age_ms))
    }

    pub(crate) fn is_of_new_deployment(&self) -> bool {
        self.loss().is_none()
    }

    /// The reason to believe that records are missing, as a clause. `None` if the log is only new.
    ///
    /// Each horizon replaces the one before it, so any cause but the first can hide a loss, also `operator`.
    pub(crate) fn loss(&self) -> Option<String> {
        if self.cause != HorizonCause::NewDeployment.word() {
            Some(format!("has a horizon with the cause {}", self.cause))
        } else if self.survived_ms > Some(0) {
            // A merge or a move of slots has brought an earlier horizon, whose cause is gone.
            Some("has received the records of an earlier log".to_owned())
        } else {
            self.has_deletions
                .then(|| "has lost operations to a command such as DEL".to_owned())
        }
    }

    /// What the horizon means for older operations, and what the operator can do. `arguments` are ADDR and the connection flags.
    pub(crate) fn remark(&self, arguments: &str) -> Remark {
        let subject = if self.is_of_cluster { "cluster" } else { "server" };
        let cause = HorizonCause::ALL
            .into_iter()
            .find(|cause| cause.word() == self.cause);
        let event = match cause {
            Some(HorizonCause::NewDeployment) => "is new",
            Some(HorizonCause::Restore) => "was restored or repaired",
            Some(HorizonCause::Adoption) => "has adopted the slots of a lost shard",
            Some(HorizonCause::ForcedFailover) => "got its primary by a forced failover",
            Some(HorizonCause::Promotion) => "was promoted from a replica",
            Some(HorizonCause::Flush) => "has lost records to FLUSHALL or FLUSHDB",
            Some(HorizonCause::Operator) => "was told by an operator that records may be missing",
            Some(HorizonCause::Merge) => "was missing records that walctl merge has found",
            Some(HorizonCause::LongStop) => {
                "was stopped for over max-downtime-seconds, or its clocks have jumped"
            }
            None => "may have lost records",
        };
        let (advice, flag): (&[&str], _) = match cause {
            _ if self.is_of_new_deployment() => (
                &[
                    "If none of them has run anywhere, not even on an earlier server or without idemd, clear the horizon:",
                ],
                Some("--clear"),
            ),
            Some(HorizonCause::LongStop) if self.survived_ms.is_some() => (
                &[
                    "Once the clocks are right, let the operations from during the stop run. TIME is when the last node stopped:",
                ],
                Some("--down-since TIME"),
            ),
            _ if self.survived_ms.is_some() && cause != Some(HorizonCause::NewDeployment) => (
                &[
                    "Operations that were created during an outage cannot have run, and this command lets them run.",
                    "TIME is the moment since which no server has served, not even an empty one. It is never the end of a backup:",
                ],
                Some("--down-since TIME"),
            ),
            _ => (
                &[
                    "Leave the horizon as it is, and let your resolver or idemctl resolve decide about each of them.",
                ],
                None,
            ),
        };
        let mut lines = vec![
            format!(
                "This {subject} {event}, so it cannot tell whether operations created before {} have already run.",
                time(self.horizon_ms)
            ),
            "If such an operation has no record, and the caller passes its creation time, it is reported as abandoned."
                .to_owned(),
        ];
        lines.extend(advice.iter().map(|line| (*line).to_owned()));
        Remark {
            title: format!("Horizon: {} ago ({})", duration(self.age_ms), self.cause),
            lines,
            command: flag.map(|flag| format!("idemctl horizon {arguments} {flag}")),
        }
    }

    /// Whether `HORIZON DOWNSINCE down_ms` would have lowered the horizon when the server reported it.
    pub(crate) fn is_lowered_by(&self, down_ms: u64) -> Result<bool, NotLowered> {
        let horizon = horizon::Horizon {
            time: UnixMs::new(self.horizon_ms),
            // The rule does not read the cause, and a later server may have other ones.
            cause: HorizonCause::Restore,
            survived: self.survived_ms.map(UnixMs::new),
        };
        let down_since = UnixMs::new((self.horizon_ms + self.age_ms).saturating_sub(down_ms));
        Ok(horizon.lowered(down_since)? != horizon)
    }
}

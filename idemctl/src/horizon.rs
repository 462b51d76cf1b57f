//! A server's horizon: the time before which its log may be incomplete.

use idem_protocol::UnixMs;
use idem_protocol::horizon::{self, HorizonCause, NotLowered};
use serde::Serialize;

use crate::survey::Info;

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
}

impl Horizon {
    /// `None` if the server has no horizon.
    pub(crate) fn of(info: &Info) -> Option<Horizon> {
        let cause = info.get("idem_horizon_cause").filter(|cause| *cause != "none")?;
        let horizon_ms = info.number("idem_horizon_ms");
        Some(Horizon {
            horizon_ms,
            age_ms: info.now_ms().saturating_sub(horizon_ms),
            cause: cause.to_owned(),
            survived_ms: info
                .get("idem_horizon_survived_ms")
                .and_then(|ms| ms.parse().ok()),
        })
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

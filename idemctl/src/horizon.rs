//! A server's horizon: the time before which its log may be incomplete.

use serde::Serialize;

use crate::survey::Info;

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Horizon {
    /// Unix milliseconds, by the server's clock.
    pub(crate) horizon_ms: u64,
    pub(crate) age_ms: u64,
    /// The event that has set it, such as `restore`.
    pub(crate) cause: String,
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
        })
    }
}

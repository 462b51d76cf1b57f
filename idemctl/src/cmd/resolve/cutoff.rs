//! `--abandoned-before`: keeps a decision away from the attempts that the provider's answer can have missed.
//!
//! The end of a hold is on the server's clock. The operator may have read TIME from that clock or from this machine's, and the two
//! can differ. A hold must therefore have ended before TIME by both clocks. Each error of measurement excludes more operations.

use std::collections::BTreeMap;

use idem_cli::text::now_ms;
use idem_client::redis::{self, RedisResult};
use idem_tool_client::primary::{Primary, Session};
use idem_tool_client::survey::Info;

use crate::exit::{Error, Result};
use crate::output::{counted, note, time};
use crate::scan::Found;

/// A slow reply makes the server's clock look late, so idemctl takes the best of several readings.
const READINGS: usize = 3;

/// Unlike `idemctl horizon`, this rejects `now`, which is always after the question to the provider.
pub(super) fn parse(text: &str) -> std::result::Result<u64, String> {
    match idem_cli::parse::time(text)?.get() {
        time_ms if time_ms > now_ms() => Err(
            "the time is in the future; check its offset, and give a time before you asked the provider"
                .to_owned(),
        ),
        time_ms => Ok(time_ms),
    }
}

/// Removes the operations whose hold has not ended before `time_ms`, and reports their number.
pub(super) async fn exclude_later(primary: &Primary, found: &mut Found, time_ms: u64) -> Result<()> {
    note(format!(
        "selecting only operations whose hold ended before {}",
        time(time_ms)
    ));
    // Each shard has its own clock.
    let mut cutoffs_ms = BTreeMap::new();
    for address in found.operations.iter().map(|operation| &operation.source.address) {
        if !cutoffs_ms.contains_key(address) {
            let mut shard = Primary::at(primary.deployment.clone(), Some(address.clone()));
            let clock = shard.retry(ServerClock::read).await?;
            cutoffs_ms.insert(address.clone(), clock.cutoff_ms(address, time_ms)?);
        }
    }
    let excluded = found.retain(|operation| {
        let cutoff_ms = cutoffs_ms[&operation.source.address];
        operation.record.hold_until_ms.is_some_and(|ms| ms < cutoff_ms)
    });
    if excluded > 0 {
        note(format!(
            "--abandoned-before excludes {} whose hold ended later; inspect each, and ask the provider again",
            counted(excluded, "abandoned operation")
        ));
    }
    Ok(())
}

struct ServerClock {
    now_ms: u64,
    /// The server's clock is at most this far behind the clock of this machine.
    lag_ms: u64,
}

impl ServerClock {
    async fn read(session: &mut Session) -> RedisResult<ServerClock> {
        let mut clock = ServerClock {
            now_ms: 0,
            lag_ms: u64::MAX,
        };
        for _ in 0..READINGS {
            let text: String = session.query(0, redis::cmd("INFO").arg("server")).await?;
            let unknown = (redis::ErrorKind::Client, "the server does not report its time");
            clock.now_ms = Info::parse(&text).now_ms().ok_or(unknown)?;
            clock.lag_ms = clock.lag_ms.min(now_ms().saturating_sub(clock.now_ms));
        }
        Ok(clock)
    }

    /// The earlier of the two times on the server's clock that `time_ms` can mean.
    fn cutoff_ms(&self, address: &str, time_ms: u64) -> Result<u64> {
        if time_ms > self.now_ms {
            return Err(Error::new(format!(
                "--abandoned-before is in the future of {address}, whose clock shows {}; nothing was changed. Correct the clocks, then note a new time, and ask the provider again",
                time(self.now_ms)
            )));
        }
        Ok(time_ms.saturating_sub(self.lag_ms))
    }
}

//! The failure detection times of a test.

use std::time::Duration;

use crate::nodes::Node;
use crate::process::IdemdOptions;
use crate::wait::wait_until;

/// Several ticks of a primary.
const TIME_TO_PROPOSE: Duration = Duration::from_millis(100);

/// The four options of the failure detection. A test that departs from [`Timeouts::DEFAULT`] says why.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// The primary removes a member after this time.
    pub member_ms: u64,
    /// A member replaces the primary after this time. It must be the larger one.
    pub failover_ms: u64,
    /// A node is slow if its acks are behind by this time. Zero turns the comparison off.
    pub lag_ms: u64,
    /// A slow or late node waits this long after its first removal.
    pub rejoin_ms: u64,
}

impl Timeouts {
    /// The server's defaults, for a test that has prepared its fault under other values.
    pub const DEFAULT: Timeouts = Timeouts {
        member_ms: 1000,
        failover_ms: 2000,
        lag_ms: 25,
        rejoin_ms: 10_000,
    };

    /// The node suspects no other node during a test. It still acts on an ended process, and on a reported fault.
    pub const PATIENT: Timeouts = Timeouts {
        member_ms: 50_000,
        failover_ms: 60_000,
        lag_ms: 0,
        rejoin_ms: 0,
    };

    /// The name and the value of each option.
    pub fn options(self) -> [(&'static str, u64); 4] {
        [
            ("member-timeout-ms", self.member_ms),
            ("failover-timeout-ms", self.failover_ms),
            ("member-lag-ms", self.lag_ms),
            ("member-rejoin-ms", self.rejoin_ms),
        ]
    }

    /// Adds the flags to `options`.
    pub fn add_to(self, mut options: IdemdOptions) -> IdemdOptions {
        for (name, ms) in self.options() {
            options = options.option(name, ms.to_string());
        }
        options
    }

    /// Changes a running node until its process exits.
    #[track_caller]
    pub fn set_on(self, node: &Node) {
        let settings = self.options().map(|(name, ms)| format!("{name} {ms}"));
        assert_eq!(config(node, &format!("SET {}", settings.join(" "))), "OK");
    }
}

/// Lets removed nodes rejoin without their wait, by the steps of the cluster guide. The caller polls for the effect.
///
/// The wait takes ten seconds and doubles with each removal, so a few faults would outlast any test.
#[track_caller]
pub(super) fn end_rejoin_waits(primary: &Node) {
    if primary
        .try_info("cluster_rejoin_waits")
        .is_none_or(|waits| waits.is_empty())
    {
        return;
    }
    let reply = config(primary, "GET member-rejoin-ms");
    let old_setting = reply.trim_matches(['[', ']']);
    assert_eq!(config(primary, "SET member-rejoin-ms 0"), "OK");
    std::thread::sleep(TIME_TO_PROPOSE);
    assert_eq!(config(primary, &format!("SET {old_setting}")), "OK");
}

/// Repeats CONFIG while the node loads its log or closes the connection.
#[track_caller]
fn config(node: &Node, arguments: &str) -> String {
    let mut reply = None;
    wait_until("the node replies to CONFIG", || {
        reply = node.try_ask(&format!("CONFIG {arguments}"));
        reply.is_some()
    });
    reply.expect("the wait has ended")
}

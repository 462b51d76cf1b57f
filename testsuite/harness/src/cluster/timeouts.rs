//! The failure detection times of a test.

use crate::nodes::Node;
use crate::process::IdemdOptions;
use crate::wait::wait_until;

/// `member-timeout-ms` and `failover-timeout-ms`.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// The primary removes a member after this time.
    pub member_ms: u64,
    /// A member replaces the primary after this time. It must be the larger one.
    pub failover_ms: u64,
}

impl Timeouts {
    /// For a test that waits for a failover but does not measure it.
    pub const QUICK: Timeouts = Timeouts {
        member_ms: 500,
        failover_ms: 900,
    };

    /// The node suspects no other node during a test.
    pub const PATIENT: Timeouts = Timeouts {
        member_ms: 50_000,
        failover_ms: 60_000,
    };

    /// Adds both flags to `options`.
    pub fn add_to(self, options: IdemdOptions) -> IdemdOptions {
        options
            .option("member-timeout-ms", self.member_ms.to_string())
            .option("failover-timeout-ms", self.failover_ms.to_string())
    }

    /// Changes a running node until its process exits.
    #[track_caller]
    pub fn set_on(self, node: &Node) {
        let Timeouts {
            member_ms,
            failover_ms,
        } = self;
        let command = format!("CONFIG SET member-timeout-ms {member_ms} failover-timeout-ms {failover_ms}");
        let mut reply = None;
        wait_until("the node replies to CONFIG SET", || {
            reply = node.try_ask(&command);
            reply.is_some()
        });
        assert_eq!(reply.as_deref(), Some("OK"));
    }
}

//! A lasting pair: two servers whose options never change.

use std::net::SocketAddr;
use std::process::Command;

use crate::nodes::Node;
use crate::process::{IdemdOptions, binaries};
use crate::walctl;

/// A primary and its replica. The methods that change their roles also swap the two fields.
#[derive(Debug)]
pub struct Pair {
    /// The server that the operator has made the primary.
    pub primary: Node,
    /// The other server.
    pub replica: Node,
}

impl Pair {
    /// Prepares both directories with `walctl init`, and returns when the primary serves.
    #[track_caller]
    pub fn start(options: IdemdOptions) -> Pair {
        let options = options.without("auto-init");
        let [mut primary, mut replica] = ["a", "b"].map(|name| Node::new(name, options.clone()));
        assert_eq!(walctl::run("init", &primary.data, &[]).code, 0);
        primary.start();
        replica.start_empty(primary.address);
        let pair = Pair { primary, replica };
        pair.wait_until_whole();
        pair
    }

    /// Both addresses, the primary's first.
    pub fn addresses(&self) -> [SocketAddr; 2] {
        [self.primary.address, self.replica.address]
    }

    /// Waits until the primary serves, and the replica has its log.
    #[track_caller]
    pub fn wait_until_whole(&self) {
        self.replica.catch_up(&self.primary);
        self.primary.wait_for("sync_replicas_missing", "0");
    }

    /// A planned switch.
    #[track_caller]
    pub fn switch(&mut self) {
        let [old, new] = self.addresses().map(|address| address.to_string());
        let mut idemctl = Command::new(binaries::idemctl());
        let output = walctl::output(idemctl.args(["failover", &old, "--to", &new, "--json"]));
        assert_eq!(output.code, 0, "{output:?}");
        std::mem::swap(&mut self.primary, &mut self.replica);
    }

    /// The first step of a failover. The old primary keeps its role.
    #[track_caller]
    pub fn promote(&mut self) {
        self.replica.promote();
        std::mem::swap(&mut self.primary, &mut self.replica);
    }

    /// The second step of a failover.
    #[track_caller]
    pub fn start_replica_empty(&mut self) {
        self.replica.start_empty(self.primary.address);
        self.wait_until_whole();
    }

    /// Replaces the primary by a switch, and then by a promotion after SIGKILL. `wait_for_progress` runs before and after each.
    #[track_caller]
    pub fn replace_primaries(&mut self, mut wait_for_progress: impl FnMut()) {
        wait_for_progress();
        self.switch();
        wait_for_progress();
        self.primary.kill();
        self.promote();
        self.start_replica_empty();
        wait_for_progress();
    }
}

//! The lists of set-ups.

use std::fmt;
use std::time::Duration;

use super::deployment::Deployment;
use super::idemd::IdemdDeployment;
use super::postgres::PostgresDeployment;
use super::redis::RedisDeployment;
use super::variant::Variant;
use crate::disk;
use crate::plan::Plan;

#[derive(Clone, Copy, Debug)]
pub(crate) enum System {
    Idemd,
    Redis,
    Postgres,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Setup {
    pub(crate) system: System,
    /// The nodes besides the primary: 0, 1 or 2.
    replicas: usize,
    pub(crate) variant: Variant,
}

impl Setup {
    pub(crate) const SINGLE: [Setup; 3] = [
        Setup::new(System::Idemd, 0),
        Setup::new(System::Redis, 0),
        Setup::new(System::Postgres, 0),
    ];

    pub(crate) const TWO_SHARDS: Setup = Setup::new(System::Idemd, 0).with(Variant::TwoShards);

    /// The set-ups that a reader compares are neighbours, so they run at nearly the same time.
    pub(crate) const REPLICATED: [Setup; 6] = [
        Setup::new(System::Idemd, 1),
        Setup::new(System::Redis, 1),
        Setup::new(System::Postgres, 1),
        Setup::new(System::Idemd, 2),
        Setup::new(System::Redis, 2),
        Setup::new(System::Postgres, 2),
    ];

    pub(crate) const fn new(system: System, replicas: usize) -> Setup {
        Setup {
            system,
            replicas,
            variant: Variant::Plain,
        }
    }

    pub(crate) const fn with(self, variant: Variant) -> Setup {
        Setup { variant, ..self }
    }

    /// Starts the servers in new directories, and waits until the replicas are synchronous and the disk is idle.
    pub(crate) fn start(self, plan: &Plan, retention: Duration) -> Box<dyn Deployment> {
        let Setup {
            replicas, variant, ..
        } = self;
        let deployment: Box<dyn Deployment> = match self.system {
            System::Idemd => Box::new(IdemdDeployment::start(plan, replicas, variant, retention)),
            System::Redis => Box::new(RedisDeployment::start(plan, replicas, variant, retention)),
            System::Postgres => Box::new(PostgresDeployment::start(plan, replicas, variant, retention)),
        };
        disk::flush(&plan.root);
        deployment
    }
}

impl fmt::Display for System {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            System::Idemd => "idemd",
            System::Redis => "Redis",
            System::Postgres => "PostgreSQL",
        })
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes = match (self.system, self.replicas, self.variant) {
            (_, _, Variant::TwoShards) => "two shards",
            (_, _, Variant::SlowSyncs) => "one node, slow syncs",
            (_, _, Variant::Tls) => "one node, TLS and a login",
            (_, 0, _) => "one node",
            (System::Idemd, 1, _) => "synchronous pair",
            (System::Idemd, _, _) => "cluster of three",
            (System::Redis, 1, _) => "one replica",
            (System::Redis, _, _) => "two replicas",
            (System::Postgres, 1, _) => "one standby",
            (System::Postgres, _, _) => "two standbys",
        };
        write!(formatter, "{}, {nodes}", self.system)
    }
}

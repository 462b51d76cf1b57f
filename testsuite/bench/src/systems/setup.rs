//! The list of set-ups.

use super::deployment::Deployment;
use super::idemd::Idemd;
use super::postgres::Table;
use super::redis::Scripts;
use crate::plan::Plan;

#[derive(Clone, Copy, Debug)]
pub(crate) enum System {
    Idemd,
    Redis,
    Postgres,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Setup {
    pub(crate) label: &'static str,
    pub(crate) system: System,
    /// The nodes besides the primary: 0, 1 or 2.
    pub(crate) replicas: usize,
}

impl Setup {
    /// The set-ups that a reader compares are neighbours, so they run at nearly the same time.
    pub(crate) const ALL: [Setup; 7] = [
        Setup::new("idemd, one node", System::Idemd, 0),
        Setup::new("Redis, one node", System::Redis, 0),
        Setup::new("PostgreSQL, one node", System::Postgres, 0),
        Setup::new("idemd, synchronous pair", System::Idemd, 1),
        Setup::new("PostgreSQL, one standby", System::Postgres, 1),
        Setup::new("idemd, cluster of three", System::Idemd, 2),
        Setup::new("PostgreSQL, two standbys", System::Postgres, 2),
    ];

    const fn new(label: &'static str, system: System, replicas: usize) -> Setup {
        Setup {
            label,
            system,
            replicas,
        }
    }

    /// Starts the servers in new directories, and waits until the replicas are synchronous.
    pub(crate) fn start(self, plan: &Plan) -> Box<dyn Deployment> {
        match self.system {
            System::Idemd => Box::new(Idemd::start(plan, self.replicas)),
            System::Redis => Box::new(Scripts::start(plan)),
            System::Postgres => Box::new(Table::start(plan, self.replicas)),
        }
    }
}

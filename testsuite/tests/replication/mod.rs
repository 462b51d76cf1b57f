//! Replication between real processes, under kills, broken links, full disks and promotions.
//!
//! A test ends by comparing the nodes: the data that they serve, their logs, and the digests of their directories.
//! `IDEM_LONG=1` selects more rounds and longer outages.

mod ahead;
mod commands;
mod copies;
mod counting;
mod cuts;
mod databases;
mod direct;
mod epochs;
mod fetch;
pub(crate) mod fixture;
mod kills;
mod lasting_pair;
mod loading;
mod maxclients;
mod outages;
mod payments;
mod power_loss;
mod promotion;
mod refusals;
mod retention;
mod sabotage;
mod stream;
mod sync_replicas;

pub(crate) use self::fixture::Proxy;

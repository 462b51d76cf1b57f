//! The set-ups, and how each system is started and spoken to.

mod connection;
mod deployment;
mod idemd;
mod postgres;
mod postgres_wire;
mod redis;
mod reply;
mod resp;
mod setup;
mod variant;

pub(crate) use deployment::{Deployment, Protocol, Status};
pub(crate) use reply::Reply;
pub(crate) use setup::{Setup, System};
pub(crate) use variant::{SYNC_DELAY, Variant};

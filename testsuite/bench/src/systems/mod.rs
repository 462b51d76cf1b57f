//! The seven set-ups, and how each system is started and spoken to.

mod deployment;
mod idemd;
mod postgres;
mod postgres_wire;
mod redis;
mod resp;
mod setup;

pub(crate) use deployment::{Deployment, Exchange};
pub(crate) use setup::{Setup, System};

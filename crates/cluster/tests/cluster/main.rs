//! The failover rules and the role state machine, without I/O.

mod coordinator;
mod model;
mod role;
mod slow;

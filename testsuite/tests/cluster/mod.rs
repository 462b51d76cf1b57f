//! A cluster of real processes loses nothing under kills, pauses, partitions, lost disks and power cuts.
//!
//! Writers on all nodes compete for the same keys during each fault. A test ends by checking every reply against the
//! final records, and by comparing the nodes. `IDEM_LONG=1` selects more rounds and stricter timing.

mod clocks;
mod commands;
mod crashes;
mod damage;
mod direct;
mod disks;
mod external_replicas;
mod libraries;
mod old_copies;
mod operations;
mod partitions;
mod peers;
mod random;
mod rejoining;
mod restarts;
mod rules;
mod sentinel_writers;
mod slow;
mod start;
mod support;
mod timing;

//! Tests that run the `walctl` executable. They form one test binary, so `support` is compiled only once.

#![allow(clippy::unwrap_used, reason = "a wrong test may panic")]

mod support;

mod backups;
mod cli;
mod cluster_directories;
mod deep;
mod diff;
mod dump;
mod dump_is_complete;
mod follow;
mod history;
mod large_segment;
mod live;
mod past_damage;
mod pending;
mod prune;
mod repair;
mod replay;
mod restore;
mod results;
mod runbook;
mod salvage;
mod sliding;
mod snapshot;
mod special_files;
mod stat;
mod verify;

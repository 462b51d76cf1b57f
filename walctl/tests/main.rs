//! Tests that run the `walctl` executable. They form one test binary, so `support` is compiled only once.

#![allow(clippy::unwrap_used, reason = "a wrong test may panic")]

mod support;

mod archive;
mod archive_gaps;
mod archive_vouched;
mod below;
mod cli;
mod cut_files;
mod deep;
mod diff;
mod dump;
mod dump_is_complete;
mod follow;
mod follow_limits;
mod golden_logs;
mod history;
mod history_damage;
mod live;
mod past_damage;
mod refusals;
mod replay;
mod restore;
mod restore_again;
mod runbook;
mod snapshot;
mod special_files;
mod stat;
mod verify;

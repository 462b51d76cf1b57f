//! Delays of a cluster with a fast network and fast disks, in virtual time. A busy machine cannot change them.

use super::env::{Coverage, Env};
use super::invariants::{Violation, liveness};
use super::mix::{HEALED_AT, MACHINES, Noise};
use super::network::Packet;
use super::world::{Callers, World};

/// Longer than the time after which the primary drops a silent replica.
const PAUSE_MS: u64 = 40_000;

/// The measurements of one seed. A packet takes 1 ms, and a sync at most 2 ms.
#[derive(Clone, Copy, Debug)]
pub struct Delays {
    /// The slowest reply between idle periods. A reply waits until all members have its record.
    pub reply_ms: u64,
    /// The time from a reset of a member's link until the member follows the primary again.
    pub reconnect_ms: u64,
    /// The time from the end of a long pause of a replica until it follows the primary again.
    pub resume_ms: u64,
}

impl Delays {
    /// Runs one cluster without random faults.
    pub fn measure(seed: u64) -> Result<Delays, Violation> {
        let coverage = &mut Coverage::default();
        let mut env = Env::new(seed, None, None, coverage, None);
        // No random fault begins after this time.
        env.now = HEALED_AT;
        let mix = &mut env.mix;
        (mix.latency_ms, mix.sync_ms, mix.noise) = (1, [2; MACHINES], Noise::default());
        // The gaps spread the requests over the interval between two heartbeats.
        mix.request_gap_ms = 300;
        // A full copy after the pause would add its own duration.
        for settings in &mut mix.store.settings {
            settings.wal_keep_bytes = u64::MAX;
        }
        let (world, callers) = (&mut World::new(env), &mut Callers::default());
        time_until(world, callers, "the cluster forms", World::is_complete)?;
        run_for(world, callers, liveness::SETTLE_MS)?;

        callers.clients.slowest_reply_ms = 0;
        run_for(world, callers, 5000)?;
        let reply_ms = callers.clients.slowest_reply_ms;

        let (replica, (primary, link)) = (0..MACHINES)
            .find_map(|index| Some((index, followed_link(world, index)?)))
            .expect("a complete cluster has a replica");
        world.env.send(primary, replica, Packet::Close(link));
        let reconnect_ms = time_until_new_link(world, callers, replica)?;

        time_until(world, callers, "the replica is a member", World::is_complete)?;
        world.machines[replica].paused_until = world.env.now + PAUSE_MS;
        run_for(world, callers, PAUSE_MS)?;
        let resume_ms = time_until_new_link(world, callers, replica)?;
        Ok(Delays {
            reply_ms,
            reconnect_ms,
            resume_ms,
        })
    }
}

/// The primary's machine and the connection, if `replica` has finished its handshake.
fn followed_link(world: &World<'_>, replica: usize) -> Option<(usize, u64)> {
    let process = world.machines[replica].process.as_ref()?;
    process.followed_epoch().and(process.upstream_link())
}

fn time_until_new_link(
    world: &mut World<'_>,
    callers: &mut Callers,
    replica: usize,
) -> Result<u64, Violation> {
    let old = followed_link(world, replica);
    time_until(world, callers, "the replica reconnects", |world| {
        followed_link(world, replica).is_some_and(|new| Some(new) != old)
    })
}

fn time_until<'a>(
    world: &mut World<'a>,
    callers: &mut Callers,
    event: &str,
    has_happened: impl Fn(&World<'a>) -> bool,
) -> Result<u64, Violation> {
    let began = world.env.now;
    let is_done = world.run_until(callers, began + liveness::RECOVERY_MS, |world, _| {
        has_happened(world)
    })?;
    liveness::require(is_done, &format!("timed out waiting until {event}"))?;
    Ok(world.env.now - began)
}

fn run_for(world: &mut World<'_>, callers: &mut Callers, time_ms: u64) -> Result<(), Violation> {
    world
        .run_until(callers, world.env.now + time_ms, |_, _| false)
        .map(drop)
}

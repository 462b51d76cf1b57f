//! The faults. They overlap freely, with one exception: the cluster loses only one disk at a time.

use idem_cluster::role::Change;

use super::disks;
use super::env::{Actor, Env};
use super::invariants::liveness;
use super::machine::Machine;
use super::mix::{HEALED_AT, MACHINES, Slowness, name};
use super::network::{Packet, Plane};
use super::node::{Process, Shutdown};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Kill,
    /// A primary dies after it has sent a group, and before it writes that group.
    KillBeforeWrite,
    Restart,
    PowerLoss,
    PowerLossOfAll,
    /// The machine stops between two disk operations, for example inside a rewind or a recovery.
    CrashInDiskWork,
    Wipe,
    /// The node starts with an empty directory, and later with its real one again.
    Unmount,
    /// The node starts from an old copy of its directory, while another node restarts.
    OldCopy,
    /// The node restarts, and finds its log unreadable.
    Rot,
    FullDisk,
    /// The node cannot read its log for a new link. It notices that only then.
    Damage,
    Pause,
    /// Like `Pause`, but Raft returns seconds after the process does.
    PauseWithLateViews,
    StallDisk,
    Isolate,
    /// Like `Isolate`, but replication returns seconds before Raft does.
    IsolateWithLateViews,
    CutOneLink,
    CutOneWay,
    CutReplication,
    CutRaft,
    CutRaftAndOneLink,
    /// The node sends, but receives nothing.
    Deaf,
    RestartDeaf,
    SlowNetwork,
    SlowDisk,
    SlowLink,
    AllDisksSlow,
    AllLinksSlow,
    RepeatedPauses,
    /// Every name leads to a dead address, and the target dies. The other nodes keep their Raft links.
    DeadAddresses,
    ResetLink,
    Switchover,
    /// SIGTERM and a new start.
    Shutdown,
}

/// Faults that the cluster must tolerate for ever, one at a time.
const LASTING: [Fault; 14] = [
    Fault::Damage,
    Fault::FullDisk,
    Fault::Kill,
    Fault::PowerLoss,
    Fault::Pause,
    Fault::StallDisk,
    Fault::Isolate,
    Fault::CutOneLink,
    Fault::CutOneWay,
    Fault::CutReplication,
    Fault::CutRaft,
    Fault::CutRaftAndOneLink,
    Fault::Deaf,
    Fault::RestartDeaf,
];

const TEMPORARY: [Fault; 14] = [
    Fault::Rot,
    Fault::DeadAddresses,
    Fault::Unmount,
    Fault::OldCopy,
    Fault::Restart,
    Fault::PauseWithLateViews,
    Fault::PowerLossOfAll,
    Fault::CrashInDiskWork,
    Fault::Wipe,
    Fault::IsolateWithLateViews,
    Fault::SlowNetwork,
    Fault::ResetLink,
    Fault::Switchover,
    Fault::Shutdown,
];

/// These faults last four times as long as the others.
const SLOW: [Fault; 5] = [
    Fault::SlowDisk,
    Fault::SlowLink,
    Fault::AllDisksSlow,
    Fault::AllLinksSlow,
    Fault::RepeatedPauses,
];

/// Faults that are dangerous together: a replaced primary that continues, a lost disk among few members, members that
/// leave and return, epochs that change during a copy, torn writes, directories that are not the newest ones, a new
/// primary that cannot serve its members, and a log that is replaced while the primary changes.
const THEMES: [&[Fault]; 9] = [
    &[
        Fault::IsolateWithLateViews,
        Fault::PauseWithLateViews,
        Fault::ResetLink,
        Fault::Restart,
    ],
    &[Fault::CutReplication, Fault::Kill, Fault::Wipe],
    &[Fault::CutOneLink, Fault::StallDisk, Fault::Switchover],
    &[
        Fault::Switchover,
        Fault::Restart,
        Fault::Shutdown,
        Fault::ResetLink,
    ],
    &[Fault::CrashInDiskWork, Fault::PowerLoss, Fault::Switchover],
    &[Fault::OldCopy],
    &[Fault::Damage, Fault::Switchover, Fault::Restart],
    &[Fault::Unmount, Fault::Kill],
    &[
        Fault::Rot,
        Fault::IsolateWithLateViews,
        Fault::Shutdown,
        Fault::StallDisk,
    ],
];

/// The limit for the next successful write after `fault` has hit a complete cluster.
pub(super) fn outage_limit_ms(fault: Fault) -> u64 {
    match fault {
        // Known failures need no timeout, but the model of Raft takes up to a second for an election.
        Fault::Kill => 1700,
        Fault::FullDisk => 1000,
        Fault::StallDisk => 1700,
        // A primary without acks closes its links after the failover timeout.
        Fault::Deaf => 5000,
        // A member may first wait for another one that has a longer log but does not ask.
        Fault::CutRaftAndOneLink | Fault::RestartDeaf => 7000,
        _ => 3000,
    }
}

pub(super) struct Faults {
    kinds: Vec<Fault>,
    /// The next fault takes the primary's disk, because the cluster has just lost a member.
    is_wipe_due: bool,
    next_at: u64,
    /// All data nodes have been members since the last lost disk.
    is_repaired: bool,
}

impl Faults {
    pub(super) fn new(env: &mut Env<'_>) -> Faults {
        let draw = |env: &mut Env<'_>| {
            if env.rng.chance(50) {
                env.rng.pick(&LASTING)
            } else {
                env.rng.pick(&TEMPORARY)
            }
        };
        let mut kinds = if env.rng.chance(60) {
            env.rng.pick(&THEMES).to_vec()
        } else {
            (0..env.rng.between(2, 12)).map(|_| draw(env)).collect()
        };
        if env.mix.has_slow_nodes {
            kinds.truncate(env.rng.index(4));
            kinds.extend([Fault::SlowDisk, Fault::SlowLink, env.rng.pick(&SLOW)]);
        }
        if env.mix.fast_clock.is_some() {
            // The voters' clocks matter only if no member keeps running.
            kinds.extend(vec![Fault::PowerLossOfAll; kinds.len().div_ceil(2)]);
        }
        Faults {
            kinds,
            is_wipe_due: false,
            next_at: env.wake_in(Actor::Faults, 1, 2500),
            is_repaired: false,
        }
    }

    pub(super) fn topology_changed(&mut self, env: &mut Env<'_>, machines: &[Machine]) {
        let members = &env.topology().register.members;
        self.is_repaired |= members.len() == env.mix.data_nodes()
            && !machines.iter().any(Machine::is_impaired)
            && machines[..members.len()]
                .iter()
                .all(|machine| members.contains(&machine.id));
        self.is_wipe_due = self.is_repaired
            && members.len() < env.mix.data_nodes()
            && self.kinds.contains(&Fault::Wipe)
            && env.rng.chance(50);
        if self.is_wipe_due || env.rng.chance(env.mix.noise.follow_up_percent) {
            self.follow_up(env);
        }
    }

    /// Lets the next fault strike very soon.
    pub(super) fn follow_up(&mut self, env: &mut Env<'_>) {
        let longest = env.rng.pick(&[10, 100, 400]);
        self.next_at = env.wake_in(Actor::Faults, 0, longest);
    }

    /// `is_changing` says that a proposal is under way.
    pub(super) fn step(&mut self, env: &mut Env<'_>, machines: &mut [Machine], is_changing: bool) {
        if !(self.next_at..HEALED_AT).contains(&env.now) {
            return;
        }
        self.next_at = env.wake_in(Actor::Faults, 1, env.mix.fault_gap_ms);
        let is_wipe_due = std::mem::take(&mut self.is_wipe_due);
        let fault = if is_wipe_due {
            Fault::Wipe
        } else {
            env.rng.pick(&self.kinds)
        };
        // Late topologies matter on a primary that is away long enough to be replaced.
        let deposes = matches!(fault, Fault::PauseWithLateViews | Fault::IsolateWithLateViews);
        let target = choose_target(env, machines, is_wipe_due || deposes);
        if deposes && !(0..MACHINES).all(|other| env.network.connects(target, other, env.now)) {
            return;
        }
        let is_damaged = machines.iter().any(Machine::is_impaired);
        // The register cannot give up the primary's place, so its directory is sure to return.
        let is_irreplaceable =
            !is_changing && env.topology().register.members == [machines[target].id].into();
        match fault {
            Fault::Wipe | Fault::Unmount | Fault::OldCopy | Fault::Rot if is_damaged => return,
            Fault::Rot if target >= env.mix.data_nodes() => return,
            // An old copy has forgotten its newest epoch too. A replaced primary could use that, so none may exist.
            Fault::OldCopy if is_changing || !liveness::is_complete(env.topology(), machines) => return,
            _ => {}
        }
        let loses_log =
            matches!(fault, Fault::Wipe | Fault::Rot) || (fault == Fault::Unmount && !is_irreplaceable);
        if loses_log && !self.allow_loss(env, machines, is_changing) {
            return;
        }
        let (low, high) = if deposes {
            (1800, 3000)
        } else {
            env.rng.pick(&[(1, 200), (800, 1600), (1800, 4000)])
        };
        let factor = if SLOW.contains(&fault) { 4 } else { 1 };
        let until = HEALED_AT.min(env.now + factor * env.rng.between(low, high));
        // A random moment rarely falls between the send and the write, so most of a primary's kills wait for it.
        let kills_primary =
            matches!(fault, Fault::Kill | Fault::Restart) && machines[target].primary().is_some();
        if kills_primary && env.rng.chance(70) {
            let until = if fault == Fault::Restart { 0 } else { until };
            inject(env, machines, Fault::KillBeforeWrite, target, until);
        } else {
            inject(env, machines, fault, target, until);
        }
        if env.rng.chance(env.mix.noise.damage_percent) {
            let target = if env.rng.chance(60) {
                target
            } else {
                choose_target(env, machines, true)
            };
            disks::damage(env, target, &machines[target].disk);
            if machines[target].process.is_some() && env.rng.chance(30) {
                machines[target].kill(env, 0);
            }
        }
    }

    /// Whether the cluster must survive the loss of a log now. If so, the next loss waits for the repair of this one.
    pub(super) fn allow_loss(&mut self, env: &Env<'_>, machines: &[Machine], is_changing: bool) -> bool {
        // With a witness, the minimum is 1. That cluster does not promise to survive the loss of its only member.
        let topology = env.topology();
        // A switchover repeats a lost proposal, and that of a shutdown leaves the target as the only member.
        let is_switching = machines
            .iter()
            .filter_map(Machine::primary)
            .any(Process::is_switching_over);
        let may_be_alone =
            env.mix.has_witness && (is_changing || is_switching || topology.register.members.len() < 2);
        let all_vote = topology
            .voters
            .iter()
            .zip(machines)
            .all(|(voter, machine)| voter.id == machine.id);
        !may_be_alone
            && all_vote
            && !machines.iter().any(Machine::is_impaired)
            && std::mem::take(&mut self.is_repaired)
    }
}

/// Begins a fault that never ends.
pub(super) fn inject_lasting(env: &mut Env<'_>, machines: &mut [Machine]) -> Fault {
    let (fault, target) = (env.rng.pick(&LASTING), choose_target(env, machines, false));
    inject(env, machines, fault, target, u32::MAX.into());
    fault
}

fn choose_target(env: &mut Env<'_>, machines: &[Machine], wants_primary: bool) -> usize {
    let primary = machines
        .iter()
        .position(|machine| machine.id == env.topology().register.primary);
    primary
        .filter(|_| wants_primary || env.rng.chance(30))
        .unwrap_or_else(|| env.rng.index(MACHINES))
}

fn inject(env: &mut Env<'_>, machines: &mut [Machine], fault: Fault, target: usize, until: u64) {
    let step = 1 + env.rng.index(2);
    let (peer, third) = ((target + step) % MACHINES, (target + 2 * step) % MACHINES);
    env.note(format_args!(
        "FAULT {fault:?} on {} (peer {}) until {until}",
        name(machines[target].id),
        name(machines[peer].id)
    ));
    let routes = [(target, peer), (peer, target), (third, target), (target, third)];
    let (machine, both) = (&mut machines[target], [Plane::Data, Plane::Control]);
    let mut slowness = || Slowness {
        delay_ms: env.rng.pick(&[30, 100, 200]),
        until,
    };
    match fault {
        Fault::Kill => machine.kill(env, until),
        Fault::KillBeforeWrite => machine.kill_before_write = Some(until),
        Fault::Restart => machine.kill(env, 0),
        Fault::PowerLoss => machine.lose_power(env, until),
        Fault::PowerLossOfAll => {
            for machine in machines {
                let until = env.rng.between(env.now, until);
                machine.lose_power(env, until);
            }
        }
        Fault::CrashInDiskWork => machine.disk.crash_after(env.rng.below(80)),
        Fault::Wipe => machine.wipe(env, until),
        Fault::Unmount => machine.unmount(env, until),
        Fault::OldCopy => {
            machine.copy_or_roll_back(env);
            if machine.is_rolled_back {
                machines[peer].kill(env, until);
            }
        }
        Fault::Rot => machine.rot(env, until),
        Fault::Damage => machine.damaged_until = until,
        Fault::FullDisk => machine.full_until = until,
        Fault::Pause => machine.paused_until = until,
        Fault::PauseWithLateViews => {
            machine.paused_until = until;
            cut(env, &[Plane::Control], &routes, HEALED_AT.min(until + 3000));
        }
        Fault::StallDisk => machine.stalled_until = until,
        Fault::Isolate => cut(env, &both, &routes, until),
        Fault::IsolateWithLateViews => {
            cut(env, &[Plane::Data], &routes, until);
            cut(env, &[Plane::Control], &routes, HEALED_AT.min(until + 3000));
        }
        Fault::CutOneLink => cut(env, &both, &routes[..2], until),
        Fault::CutOneWay => cut(env, &both, &routes[..1], until),
        Fault::CutReplication => cut(env, &[Plane::Data], &routes, until),
        Fault::CutRaft => cut(env, &[Plane::Control], &routes, until),
        Fault::CutRaftAndOneLink => {
            cut(env, &[Plane::Control], &routes, until);
            cut(env, &[Plane::Data], &routes[..2], until);
        }
        Fault::Deaf => cut(env, &both, &routes[1..3], until),
        Fault::RestartDeaf => {
            machine.kill(env, 0);
            cut(env, &both, &routes[1..3], until);
        }
        Fault::SlowNetwork => {
            for (from, to) in routes {
                env.network.channel(env.rng.pick(&both), from, to).slow_until = until;
            }
        }
        Fault::SlowDisk => env.slow_disks[target] = slowness(),
        Fault::SlowLink => env.slow_links[target] = slowness(),
        Fault::AllDisksSlow => env.slow_disks.fill(slowness()),
        Fault::AllLinksSlow => env.slow_links.fill(slowness()),
        Fault::RepeatedPauses => machine.flaps_until = until,
        Fault::DeadAddresses => {
            machine.kill(env, 0);
            env.network.drops_connects_until = until;
        }
        Fault::ResetLink => {
            if let Some((primary, link)) = machine
                .process
                .as_ref()
                .and_then(|process| process.upstream_link())
            {
                env.send(primary, target, Packet::Close(link));
            }
        }
        Fault::Shutdown => {
            if let Some(process) = &mut machine.process {
                process.shutdown.get_or_insert(Shutdown::Signalled);
            }
        }
        Fault::Switchover => {
            for process in machines.iter_mut().filter_map(|machine| machine.process.as_mut()) {
                // A replica refuses, and so does a primary without a target.
                process.change = Some(Change::Switchover(None));
            }
        }
    }
}

fn cut(env: &mut Env<'_>, planes: &[Plane], routes: &[(usize, usize)], until: u64) {
    for plane in planes {
        for (from, to) in routes {
            env.network.channel(*plane, *from, *to).cut_until = until;
        }
    }
}

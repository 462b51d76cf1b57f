//! A machine: a disk, and the processes that run on it one after another.

use idem_protocol::NodeId;
use idem_wal::recovery::rewind;
use idem_wal::storage::Dir;
use idem_wal::storage::durable::list_lsns;
use idem_wal::storage::sim::{Image, SimDisk};

use super::disks;
use super::env::{Actor, Env};
use super::mix::{HEALED_AT, MACHINES, name};
use super::network::Packet;
use super::node::log::{DiskResult, Replay, empty_disk};
use super::node::recopy::Recopying;
use super::node::workers::Index;
use super::node::{Process, Restart, TICK_MS, files};
use super::rule::Rule;

/// A data directory apart from its machine.
struct Saved {
    id: NodeId,
    image: Image,
    log: Vec<u8>,
    topology_index: usize,
}

pub(super) struct Machine {
    index: usize,
    pub(super) id: NodeId,
    pub(super) disk: SimDisk,
    pub(super) process: Option<Process>,
    /// The process, while the log is rotten.
    recopying: Option<Recopying>,
    /// A start refuses the log, until a copy replaces it.
    pub(super) is_rotten: bool,
    /// The index of the newest topology that the Raft thread has.
    pub(super) topology_index: usize,
    pub(super) down_until: u64,
    pub(super) paused_until: u64,
    /// The machine pauses for 1.2 s of every 2 s.
    pub(super) flaps_until: u64,
    pub(super) stalled_until: u64,
    pub(super) full_until: u64,
    pub(super) damaged_until: u64,
    /// The process dies between sending its next group and writing it, and stays down until this time.
    pub(super) kill_before_write: Option<u64>,
    /// The node has started from an old copy, and has not caught up since.
    pub(super) is_rolled_back: bool,
    wipes: u8,
    backup: Option<Saved>,
    /// The real directory while the node runs without it, and the time of its return.
    unmounted: Option<(u64, Saved)>,
    tick_at: u64,
    /// The server restarts inside a running process.
    is_restarting: bool,
    /// The filters that the process keeps across a truncation.
    reused_index: Option<Index>,
    can_truncate: bool,
    /// The synced records of the last process.
    left_on_disk: Vec<u8>,
}

impl Machine {
    pub(super) fn new(env: &mut Env<'_>, index: usize) -> Machine {
        let mut id = NodeId::default();
        // The first byte varies the order of the ids.
        (id.0[0], id.0[1]) = (env.rng.next().to_le_bytes()[0] | 1, index.to_le_bytes()[0]);
        Machine {
            index,
            id,
            disk: empty_disk(env, id, 0),
            process: None,
            recopying: None,
            is_rotten: false,
            topology_index: 0,
            down_until: 0,
            paused_until: 0,
            flaps_until: 0,
            stalled_until: 0,
            full_until: 0,
            damaged_until: 0,
            kill_before_write: None,
            is_rolled_back: false,
            wipes: 0,
            backup: None,
            unmounted: None,
            tick_at: env.wake_in(Actor::Machine(index), 0, TICK_MS),
            is_restarting: false,
            reused_index: None,
            can_truncate: true,
            left_on_disk: Vec::new(),
        }
    }

    /// Whether the Raft thread runs.
    pub(super) fn is_awake(&self, now: u64) -> bool {
        (self.process.is_some() || self.recopying.is_some() || self.is_restarting) && now >= self.paused_until
    }

    /// The process, if it acts as the primary. It may have been replaced.
    pub(super) fn primary(&self) -> Option<&Process> {
        self.process
            .as_ref()
            .filter(|process| !process.engine.is_replica())
    }

    /// The records that a power loss cannot take.
    pub(super) fn synced_log(&self) -> &[u8] {
        self.process
            .as_ref()
            .map_or(&self.left_on_disk, |process| process.log.synced_bytes())
    }

    /// Handles all events that are due. The caller collects the output of the process, also after an error.
    pub(super) fn step(&mut self, env: &mut Env<'_>) -> DiskResult {
        if env.now >= self.tick_at {
            self.tick_at = env.wake_in(Actor::Machine(self.index), TICK_MS, TICK_MS);
        }
        if env.now < self.flaps_until && env.now % 2000 < 1200 {
            self.paused_until = self.paused_until.max(env.now + TICK_MS + 1);
        }
        if env.now < self.paused_until {
            return Ok(());
        }
        if self.kill_if_write_is_next(env) {
            // The invariants must see the machine without a process before the next one starts.
            return Ok(());
        }
        let has_disk = env.now >= self.stalled_until;
        // After a replacement, the disk counts as lost.
        if let Some((_, saved)) = self.unmounted.take_if(|(until, _)| env.now >= *until)
            && env.topology().voter(saved.id).is_some()
        {
            self.kill(env, 0);
            self.restore(saved);
            env.coverage.remounts += 1;
        }
        if self.is_rotten && env.now >= self.down_until {
            return self.recopy(env);
        }
        let Some(process) = &mut self.process else {
            self.refuse_packets(env);
            if has_disk && env.now >= self.down_until {
                disks::limit(env, self.index, &self.disk);
                self.process = Some(Process::start(
                    env,
                    self.index,
                    &self.disk,
                    self.topology_index,
                    self.can_truncate,
                    self.reused_index.take(),
                )?);
            }
            return Ok(());
        };
        if process.restart.is_some() {
            return if has_disk { self.restart(env) } else { Ok(()) };
        }
        if has_disk && process.has_stopped(env)? {
            process.log.close()?;
            self.kill(env, 0);
            return Ok(());
        }
        process.lacks_space = env.now < self.full_until;
        process.is_unreadable = env.now < self.damaged_until;
        let result = process.step(env, has_disk);
        self.is_rolled_back = self.is_rolled_back && !process.overview().status().has_caught_up;
        self.topology_index = process.topology_index;
        if let Some((epoch, written)) = env.killed_before_write
            && process.engine.epoch() == epoch
            && process.engine.synced() > written
        {
            env.killed_before_write = None;
            env.coverage.unwritten_on_replicas += 1;
        }
        result
    }

    /// Returns true if it has killed the process.
    fn kill_if_write_is_next(&mut self, env: &mut Env<'_>) -> bool {
        if let Some(until) = self.kill_before_write
            && env.now < HEALED_AT
            && let Some(primary) = self.primary()
            && let Some(group) = primary.log.submitted.first()
        {
            env.note(format_args!(
                "{} dies before it writes lsn {}",
                name(self.id),
                group.first
            ));
            env.killed_before_write = Some((primary.engine.epoch(), group.first));
            self.kill(env, until);
            return true;
        }
        false
    }

    fn recopy(&mut self, env: &mut Env<'_>) -> DiskResult {
        let recopying = match &mut self.recopying {
            Some(recopying) => recopying,
            none => none.insert(Recopying::start(
                env,
                self.index,
                &self.disk,
                self.topology_index,
            )?),
        };
        let copy = recopying.step(env)?;
        self.topology_index = recopying.topology_index;
        if let Some(copy) = copy {
            self.left_on_disk = Replay::read(env, &copy)?.0.bytes;
            (self.disk, self.recopying) = (copy, None);
            (self.is_rotten, self.is_restarting) = (false, true);
            env.coverage.recopies += 1;
        }
        Ok(())
    }

    fn refuse_packets(&self, env: &mut Env<'_>) {
        while let Some((from, packet)) = env.network.receive(self.index, env.now, 0) {
            if let Packet::Open(link, _) = packet {
                env.send(self.index, from, Packet::Close(link));
            }
        }
    }

    fn restart(&mut self, env: &mut Env<'_>) -> DiskResult {
        let process = self.process.as_mut().expect("only a process restarts");
        process.close_links(env);
        process.log.close()?;
        self.can_truncate = true;
        match process.restart.take().expect("the caller has checked it") {
            Restart::Install(copy) => self.disk = copy,
            Restart::Truncate(_) if env.lacks(Rule::KeepLog) => {
                self.disk = empty_disk(env, self.id, process.overview().topology().register.epoch);
            }
            Restart::Truncate(_) if env.rng.chance(env.mix.noise.copy_percent) => self.can_truncate = false,
            Restart::Truncate(lsn) => {
                self.reused_index = Some(process.workers.index.clone());
                self.can_truncate = rewind::begin(&self.disk.storage(), lsn)?;
                // A truncation may choose a snapshot that the start has skipped, and then miss one of its files.
                let has_snapshot = !list_lsns(&self.disk.storage(), Dir::Snap)?.is_empty();
                if !self.can_truncate && !has_snapshot {
                    return Err(format!("a complete log cannot be truncated at lsn {lsn}").into());
                }
                env.coverage.truncations += u64::from(self.can_truncate);
            }
        }
        self.left_on_disk = self.synced_log().to_vec();
        (self.process, self.is_restarting) = (None, true);
        self.down_until = env.now + env.rng.below(100);
        Ok(())
    }

    /// Ends the process. The kernel closes its connections and keeps its unsynced writes.
    pub(super) fn kill(&mut self, env: &mut Env<'_>, until: u64) {
        if let Some(process) = &mut self.process {
            process.close_links(env);
        }
        if let Some(recopying) = &mut self.recopying {
            recopying.close_link(env);
        }
        for other in (0..MACHINES).filter(|other| *other != self.index) {
            env.send(self.index, other, Packet::Gone(self.id));
        }
        self.disk.kill();
        self.stop(env, until);
    }

    /// The other machines are left with half-open connections.
    pub(super) fn lose_power(&mut self, env: &mut Env<'_>, until: u64) {
        self.disk.power_loss_seeded(env.rng.next());
        self.stop(env, until);
    }

    pub(super) fn wipe(&mut self, env: &mut Env<'_>, until: u64) {
        self.stop(env, until);
        self.wipes += u8::from(!env.lacks(Rule::NewId));
        self.id.0[2] = self.wipes;
        (self.disk, self.left_on_disk, self.topology_index) = (empty_disk(env, self.id, 0), Vec::new(), 0);
        env.coverage.wipes += 1;
    }

    /// Ends the process, and makes the log unreadable. After a clean shutdown, the control file has the log's end.
    pub(super) fn rot(&mut self, env: &mut Env<'_>, until: u64) {
        if let Some(process) = self.process.as_mut().filter(|_| env.rng.chance(50)) {
            // A failure is a crash in the shutdown.
            let _ = process.log.close();
        }
        self.kill(env, until);
        (self.is_rotten, self.left_on_disk) = (true, Vec::new());
    }

    /// Whether the node has lost records, and waits for them or for its directory.
    pub(super) fn is_impaired(&self) -> bool {
        self.is_rolled_back || self.is_rotten || self.is_unmounted()
    }

    /// The next process gets an empty directory. The real one returns at `until`.
    pub(super) fn unmount(&mut self, env: &mut Env<'_>, until: u64) {
        self.kill(env, 0);
        let saved = self.save();
        self.wipe(env, 0);
        self.unmounted = Some((until, saved));
    }

    pub(super) fn is_unmounted(&self) -> bool {
        self.unmounted.is_some()
    }

    /// The first call copies the directory. The second one starts the node from that copy.
    pub(super) fn copy_or_roll_back(&mut self, env: &mut Env<'_>) {
        self.kill(env, 0);
        match self.backup.take().filter(|backup| backup.id == self.id) {
            None => self.backup = Some(self.save()),
            Some(backup) => {
                self.restore(backup);
                self.is_rolled_back = true;
                env.coverage.old_copies += 1;
            }
        }
    }

    fn save(&self) -> Saved {
        Saved {
            id: self.id,
            image: self.disk.image(),
            log: self.left_on_disk.clone(),
            topology_index: self.topology_index,
        }
    }

    fn restore(&mut self, saved: Saved) {
        (self.id, self.disk) = (saved.id, SimDisk::from_image(&saved.image));
        (self.left_on_disk, self.topology_index) = (saved.log, saved.topology_index);
    }

    fn stop(&mut self, env: &mut Env<'_>, until: u64) {
        (self.left_on_disk, self.recopying) = (self.synced_log().to_vec(), None);
        self.reused_index = None;
        self.kill_before_write = None;
        // The next start installs a copy that was committed.
        if let Some(Restart::Install(copy)) = self.process.take().and_then(|process| process.restart) {
            self.disk = copy;
        }
        self.topology_index = self
            .topology_index
            .saturating_sub(env.rng.index(env.mix.noise.forgotten_topologies + 1));
        (
            self.down_until,
            self.paused_until,
            self.is_restarting,
            self.can_truncate,
        ) = (until, 0, false, true);
    }
}

/// After the faults, an operator restores each damaged file that no running node could supply.
pub(super) fn restore_lost_files(env: &mut Env<'_>, machines: &[Machine]) {
    let running = || {
        machines
            .iter()
            .filter_map(|machine| Some((&machine.disk, machine.process.as_ref()?)))
    };
    for (disk, process) in running() {
        for id in process.workers.store.damaged_results() {
            if let Some(file) = process.engine.catalog().file(id)
                && running().all(|(other, _)| files::check(&other.storage(), &file.listed).is_err())
            {
                disks::restore(env, disk, id);
            }
        }
    }
}

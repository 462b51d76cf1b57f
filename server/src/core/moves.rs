//! The tasks of a move: the source's and the target's end of its link, and the removal of keys.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use idem_engine::transfer::KeyBatch;
use idem_engine::{Node, NotImported};
use idem_protocol::UnixMs;
use idem_protocol::escape::escape;
use idem_protocol::shard::{MoveId, ShardId, ShardMessage};
use idem_shard::{NextMessage, Peer, Shard};
use idem_transport::AsyncStream;
use tokio::sync::Notify;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use super::events::Event;
use super::shards::{Job, Ports, Sharding, may_append};
use super::shared::Shared;
use super::{Core, loads};
use crate::os::clock::boot_time;
use crate::shards::{Connector, Link, Subscriptions};
use idem_store::StoreLog;

/// A link that is silent for this long is broken. Paused commands have their own, shorter limit.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// A task that waits for the core checks its condition at least this often.
const RECHECK_EVERY: Duration = Duration::from_millis(100);
/// Under load, a copy or a cleanup uses at most `1 / SHARE` of the command thread.
const SHARE: u32 = 8;

/// The state that a task of a move works on.
struct Parts<'a> {
    shard: &'a mut Shard,
    node: &'a mut Node,
    log: &'a mut StoreLog,
    time: UnixMs,
    may_append: bool,
}

/// Leaves most of the thread to the clients, if there are any.
#[derive(Default)]
struct Pace {
    commands: u64,
}

impl Pace {
    async fn rest(&mut self, shared: &Shared, worked: Duration) {
        yield_now().await;
        let commands = shared.core.borrow().node.counters().commands;
        // A progress bar's polls are not load.
        let is_loaded = commands.abs_diff(self.commands) > 1;
        self.commands = commands;
        if is_loaded {
            sleep((worked * (SHARE - 1)).min(RECHECK_EVERY)).await;
        }
    }
}

/// The tasks of a shard's node that copy and remove the keys of moves.
pub(crate) struct Moves {
    shared: Rc<Shared>,
    connector: Connector,
    /// Signals the core's events during a cleanup.
    progress: Rc<Notify>,
}

impl Moves {
    /// Makes an open run a node of a shard, and starts its tasks.
    pub(crate) fn start(shared: &Rc<Shared>, ports: Ports) {
        let core = &mut *shared.core.borrow_mut();
        let mut serving = core.serving();
        let port = serving.peers();
        let events = serving.backend.events.clone();
        let connector = Connector::new(serving.state.config.dialer().clone(), &port.auth, serving.hello());
        // A send fails only after the run has ended.
        let report = Arc::new(move |peer, outcome| drop(events.send(Event::Hint(Box::new((peer, outcome))))));
        let subscriptions = Subscriptions::new(
            port.hints.clone(),
            connector.clone(),
            port.runtime.clone(),
            report,
        );
        let (jobs, queue) = unbounded_channel();
        let sharding = Sharding::new(&serving.state.role, ports, subscriptions, jobs);
        let moves = Rc::new(Moves {
            shared: Rc::clone(shared),
            connector,
            progress: Rc::clone(&sharding.progress),
        });
        shared.tasks.spawn(Rc::clone(&moves).run_jobs(queue));
        shared.tasks.spawn(moves.clean());
        serving.state.sharding = Some(Box::new(sharding));
        serving.advance_shard();
    }

    async fn run_jobs(self: Rc<Moves>, mut jobs: UnboundedReceiver<Job>) {
        while let Some(job) = jobs.recv().await {
            self.shared.tasks.spawn(Rc::clone(&self).run(job));
        }
    }

    async fn run(self: Rc<Moves>, job: Job) {
        match job {
            Job::Export(id, target) => {
                if let Err(error) = self.export(id, &target).await {
                    self.with_core_and_wake(|core| {
                        core.shard.fail_transfer(id, &format!("{target}: {error}"))
                    });
                }
            }
            Job::Import(source, id, stream) => {
                if let Ok(stream) = AsyncStream::from_std(*stream) {
                    self.serve_import(source, id, Link::new(stream, Vec::new())).await;
                }
            }
        }
    }

    /// Runs `step` on the core.
    fn with_core<T>(&self, step: impl FnOnce(Parts<'_>) -> T) -> T {
        let core = &mut *self.shared.core.borrow_mut();
        let may_append = may_append(&core.state.role, &core.timers);
        let sharding = core.state.sharding.as_mut().expect("the task belongs to a shard");
        step(Parts {
            shard: &mut sharding.shard,
            node: &mut core.node,
            log: &mut core.log,
            time: core.state.clock.now(),
            may_append,
        })
    }

    /// Runs `step` on the core, and lets the core loop submit its records and advance the shard.
    fn with_core_and_wake<T>(&self, step: impl FnOnce(Parts<'_>) -> T) -> T {
        self.shared.wake_core();
        self.with_core(step)
    }

    async fn export(&self, id: MoveId, target: &Peer) -> io::Result<()> {
        let mut link = self.connector.open(target).await?;
        let source = self.with_core(|core| core.shard.hint().shard);
        call(&mut link, &ShardMessage::Start { source, id }).await?;
        let mut pace = Pace::default();
        let mut last_sent = Instant::now();
        loop {
            let began = Instant::now();
            let next = self.with_core(|core| core.shard.export(id, core.node, boot_time(), core.time));
            // `export` can pause the slots or end the move, and the core must perform the effects.
            self.shared.wake_core();
            let batch = match next {
                NextMessage::Keys(batch) => batch,
                NextMessage::End => return call(&mut link, &ShardMessage::End).await,
                NextMessage::Stop => return Ok(()),
            };
            let worked = began.elapsed();
            let records = records_of(batch)?;
            // A long pass over other slots' keys must not look like a broken link.
            if !records.is_empty() || last_sent.elapsed() >= SILENCE_MAX / 4 {
                let time = self.with_core(|core| core.time.max(core.node.log_time()));
                call(&mut link, &ShardMessage::Keys { time, records }).await?;
                last_sent = Instant::now();
            }
            loads::for_move(&self.shared).await;
            if self.with_core(|core| core.shard.is_export_urgent(core.node)) {
                yield_now().await;
            } else {
                pace.rest(&self.shared, worked).await;
            }
        }
    }

    async fn serve_import(&self, source: ShardId, id: MoveId, mut link: Link) {
        let offered = self.with_core_and_wake(|core| core.shard.offer(source, id, core.node, boot_time()));
        let reason = match offered {
            Err(reason) => reason.to_owned(),
            Ok(()) => {
                let Err(error) = self.import(id, &mut link).await else {
                    return;
                };
                self.with_core_and_wake(|core| core.shard.fail_transfer(id, &error.to_string()));
                error.to_string()
            }
        };
        let _ = link.send(&ShardMessage::Refused(reason), SILENCE_MAX).await;
    }

    async fn import(&self, id: MoveId, link: &mut Link) -> io::Result<()> {
        let ready = async {
            while !self
                .with_core(|core| core.shard.is_ready(id, core.node))
                .map_err(io::Error::other)?
            {
                let _ = timeout(RECHECK_EVERY, self.progress.notified()).await;
            }
            io::Result::Ok(())
        };
        let late = |_| {
            io::Error::other(
                "the target has no link to the peer port of the source, or is still removing old keys",
            )
        };
        timeout(SILENCE_MAX / 2, ready).await.map_err(late)??;
        loop {
            link.send(&ShardMessage::Accepted, SILENCE_MAX).await?;
            match link.receive_up_to(u64::MAX, SILENCE_MAX).await? {
                ShardMessage::Keys { time, records } => self.append(id, &records, time).await?,
                ShardMessage::End => {
                    self.with_core_and_wake(|core| core.shard.finish_import(id))
                        .map_err(io::Error::other)?;
                    return link.send(&ShardMessage::Accepted, SILENCE_MAX).await;
                }
                _ => return Err(io::ErrorKind::InvalidData.into()),
            }
        }
    }

    async fn append(&self, id: MoveId, mut records: &[u8], sent: UnixMs) -> io::Result<()> {
        check_room(&self.shared.core.borrow(), records.len() as u64).map_err(io::Error::other)?;
        loop {
            let imported = self.with_core_and_wake(|core| match core.may_append {
                true => core
                    .shard
                    .import(id, &mut records, sent, core.time, core.node, core.log),
                false => Err(NotImported::Refused(
                    "the target is switching over or shutting down",
                )),
            });
            match imported {
                Ok(()) => return Ok(()),
                Err(NotImported::Refused(reason)) => return Err(io::Error::other(reason)),
                Err(NotImported::LoadFirst) => loads::for_move(&self.shared).await,
                Err(NotImported::Later) => sleep(Duration::from_millis(1)).await,
            }
        }
    }

    /// Removes the keys of moves, for the whole run.
    async fn clean(self: Rc<Moves>) {
        let mut pace = Pace::default();
        loop {
            let began = Instant::now();
            if !self.with_core(|core| core.shard.is_cleaning() && core.may_append) {
                self.progress.notified().await;
                continue;
            }
            let can_continue =
                self.with_core_and_wake(|core| core.shard.clean(core.node, core.log, core.time));
            if can_continue {
                pace.rest(&self.shared, began.elapsed()).await;
            } else {
                // Waiting for the event that this task has just caused would spin.
                sleep(Duration::from_millis(5)).await;
            }
        }
    }
}

fn records_of(batch: KeyBatch) -> io::Result<Vec<u8>> {
    if let Some(name) = batch.unreadable {
        // The reason reaches monitoring users, who must not see keys.
        tracing::error!(
            "a move cannot read the key or the result file {}",
            escape(&name[..name.len().min(256)])
        );
        return Err(io::Error::other(
            "the source cannot read a result; its log names the key",
        ));
    }
    if batch.records.len() as u64 > ShardMessage::RECORDS_BYTES_MAX {
        return Err(io::Error::other("a key with its value exceeds 512 MiB"));
    }
    Ok(batch.records)
}

async fn call(link: &mut Link, message: &ShardMessage) -> io::Result<()> {
    link.send(message, SILENCE_MAX).await?;
    match link.receive(SILENCE_MAX).await? {
        ShardMessage::Accepted => Ok(()),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

/// Fails if this node or a member lacks room for `bytes` more.
fn check_room(core: &Core, bytes: u64) -> Result<(), String> {
    if core.node.import_room_bytes().is_some_and(|room| room < bytes) {
        return Err("the target would exceed 90 % of maxmemory; raise that limit, or add a shard".to_owned());
    } else if core.state.store.room_bytes() < bytes {
        return Err(
            "the target's disk would be too full for its own clients; free space, or add a shard".to_owned(),
        );
    }
    let cluster = core.state.role.cluster();
    let end = core.node.appended().plus(bytes);
    match cluster.and_then(|cluster| cluster.member_without_room(end)) {
        Some(replica) => Err(format!(
            "the disk of the target's replica {replica} would be too full for its own clients; free space there, or add a shard"
        )),
        None => Ok(()),
    }
}

//! Connects the [`Machine`] to the engine and to time. The server and the simulator both run this type.
//!
//! The caller calls [`Shard::advance`] after every event and every other `&mut` method, and then performs the effects.

mod log_lines;
mod routing;
mod transfer;

use std::collections::VecDeque;
use std::time::Duration;

use idem_engine::{Log, Node};
use idem_protocol::UnixMs;
use idem_protocol::shard::{Change, Hint, MoveId, Ownership, ShardId, ShardNode, SlotSet};

use self::log_lines::{describe, describe_loss};
pub use self::routing::Route;
pub use self::transfer::NextMessage;
use crate::directory::{Directory, Peer};
use crate::machine::{Facts, Machine, Refusal, Request, ShardLog};

/// A command waits this long for a slot. A longer pause cancels a move, or gives `CLUSTERDOWN`.
pub const PAUSE_MAX: Duration = Duration::from_secs(1);
/// An operator's request waits this long for its commit.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);

/// The node's state outside the engine.
#[derive(Clone, Debug)]
pub struct Inputs {
    /// A monotonic time.
    pub now: Duration,
    /// The server's clock.
    pub time: UnixMs,
    /// False while a switchover forbids new records.
    pub may_append: bool,
    /// This node's hint, without a record.
    pub hint: Hint,
}

/// Work for the caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send this hint to every node that has subscribed, and to those that subscribe later.
    Publish(Hint),
    /// Subscribe to exactly these nodes, and pass their hints and failures to [`Shard::note_link`].
    Subscribe(Vec<Peer>),
    /// Open a link to this node, and run the transfer with [`Shard::export`].
    Export(MoveId, Peer),
    /// Run the commands again that got [`Route::Wait`].
    ResumeClients,
    /// Reply to this client's [`Request`].
    Answer(u64, Result<(), Refusal>),
    /// Log a step.
    Info(String),
    /// Log a failed move.
    Warn(String),
    /// Log a problem that needs an operator.
    Error(String),
}

#[derive(Debug)]
struct Pending {
    client: u64,
    /// `None` once the log has its record.
    request: Option<Request>,
    since: Option<Duration>,
}

/// The reason for an [`Outage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// The node has not tried all other shards since its start. One of them may have adopted its slots meanwhile.
    Starting,
    /// The register names this node, but it is not the primary yet.
    Electing,
    /// The target has not taken the slots of this `Given` record.
    HandingOver(MoveId),
}

/// A state that usually ends within milliseconds. Many clients pass `CLUSTERDOWN` to their caller, so commands wait first.
#[derive(Clone, Copy, Debug)]
struct Outage {
    cause: Cause,
    since: Duration,
    /// It has lasted for [`PAUSE_MAX`], so commands no longer wait.
    is_long: bool,
}

impl Outage {
    fn new(cause: Cause, since: Duration) -> Outage {
        Outage {
            cause,
            since,
            is_long: false,
        }
    }
}

/// This node's end of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Source,
    Target,
}

/// The part of a transfer that the machine does not know.
#[derive(Debug)]
struct Copying {
    id: MoveId,
    /// The keyspace's count at the start. A flush names no keys, so it would leave the two copies different.
    flushes: u64,
    side: Side,
    /// Since this time, commands for the slots wait.
    paused_since: Option<Duration>,
}

impl Copying {
    fn is_paused(&self) -> bool {
        self.paused_since.is_some()
    }
}

/// One node's part in sharding.
#[derive(Debug)]
pub struct Shard {
    machine: Machine,
    directory: Directory,
    own: Peer,
    nodes: Vec<ShardNode>,
    hint: Hint,
    /// The machine's view, if the shard belongs to a deployment.
    view: Option<Ownership>,
    /// The slots whose commands run now.
    open_slots: SlotSet,
    peers: Vec<Peer>,
    /// The reason why commands wait, apart from a transfer.
    outage: Option<Outage>,
    copying: Option<Copying>,
    cleanup_position: u64,
    last_failure: Option<String>,
    /// The last line about lost slots.
    loss: Option<String>,
    requests: VecDeque<Pending>,
    /// The machine's inputs have changed since it last had no record to append.
    is_dirty: bool,
    effects: VecDeque<Effect>,
}

impl Shard {
    /// The state of the node that announces `own`. Its shard id comes with the first [`Inputs`].
    pub fn new(own: Peer, now: Duration) -> Shard {
        Shard {
            machine: Machine::default(),
            directory: Directory::default(),
            own,
            nodes: Vec::new(),
            hint: Hint::default(),
            view: None,
            open_slots: SlotSet::default(),
            peers: Vec::new(),
            outage: Some(Outage::new(Cause::Starting, now)),
            copying: None,
            cleanup_position: 0,
            last_failure: None,
            loss: None,
            requests: VecDeque::new(),
            is_dirty: true,
            effects: VecDeque::new(),
        }
    }

    /// The next piece of work.
    pub fn next_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// The decisions.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// This node's last hint.
    pub fn hint(&self) -> &Hint {
        &self.hint
    }

    /// The data nodes of this shard.
    pub fn nodes(&self) -> &[ShardNode] {
        &self.nodes
    }

    /// The reason why this node's last transfer has failed, if it has.
    pub fn last_failure(&self) -> Option<&str> {
        self.last_failure.as_deref()
    }

    /// Sets the data nodes of this shard.
    pub fn set_nodes(&mut self, nodes: Vec<ShardNode>) {
        self.nodes = nodes;
        self.is_dirty = true;
    }

    /// Takes a node's hint, or the reason why its link has ended.
    pub fn note_link(&mut self, peer: &Peer, mut outcome: Result<Hint, String>) {
        if let Some(hint) = outcome.as_ref().ok().filter(|hint| hint.shard != peer.shard) {
            outcome = Err(format!("it belongs to the shard {}", hint.shard));
        }
        let record = outcome.as_mut().ok().and_then(|hint| hint.record.take());
        if let Some(record) = record
            && record.shard == peer.shard
        {
            self.is_dirty |= self.machine.hear(&record);
        }
        self.directory.note(peer, outcome);
    }

    /// Queues an operator's request. [`Effect::Answer`] follows.
    pub fn request(&mut self, client: u64, request: Request) {
        self.requests.push_back(Pending {
            client,
            request: Some(request),
            since: None,
        });
    }

    /// Appends the records that are due, and updates the routes. Without news, it costs a few comparisons.
    pub fn advance<L: Log>(&mut self, node: &mut Node, log: &mut L, inputs: Inputs) {
        if self.own.shard != inputs.hint.shard {
            self.own.shard = inputs.hint.shard;
            self.is_dirty = true;
        }
        self.observe(node);
        self.check_transfer(node, inputs.now);
        self.serve_requests(node, log, &inputs);
        self.begin_export(node);
        if self.is_dirty {
            self.report_loss();
            self.append_due_records(node, log, &inputs);
            self.check_transfer(node, inputs.now);
            self.update_view();
        }
        let record = self.machine.announced().cloned();
        let hint = Hint {
            record,
            ..inputs.hint
        };
        if hint != self.hint {
            assert!(
                hint.record == self.hint.record || !node.is_replica(),
                "only a primary announces a new record"
            );
            self.hint = hint.clone();
            self.effects.push_back(Effect::Publish(hint));
        }
        self.check_outage(inputs.now);
    }

    fn observe(&mut self, node: &Node) {
        // A former primary redirects the commands that have waited.
        if self.machine.is_primary() && node.is_replica() {
            self.effects.push_back(Effect::ResumeClients);
        }
        self.is_dirty |= self.machine.observe(ShardLog {
            record: node.keyspace().ownership(),
            epoch: (!node.is_replica()).then(|| node.epoch()),
            appended: node.appended(),
            committed: node.barrier(),
        });
    }

    /// A record that does not fit leaves the shard dirty, so it is tried again after the next event.
    fn append_due_records<L: Log>(&mut self, node: &mut Node, log: &mut L, inputs: &Inputs) {
        while let Some(record) = self.machine.next_record(facts(self.own.shard, &self.nodes, node)) {
            let is_appended = self.append(record, node, log, inputs);
            if !is_appended {
                return;
            }
        }
        self.is_dirty = false;
    }

    /// Returns whether the log has taken the record.
    fn append<L: Log>(&mut self, record: Ownership, node: &mut Node, log: &mut L, inputs: &Inputs) -> bool {
        self.assert_may_follow(&record);
        let before = self.machine.record().cloned();
        let end = if inputs.may_append {
            node.append_ownership(record, inputs.time, log)
        } else {
            None
        };
        // This also ends the transfer of a `Moving` record that was not appended.
        self.observe(node);
        if end.is_some()
            && let Some(record) = self.machine.record()
        {
            self.effects
                .extend(describe(record, before.as_deref()).map(Effect::Info));
        }
        end.is_some()
    }

    /// Checks a record that this node has decided. The conditions hold whatever the earlier record and the hints contain.
    fn assert_may_follow(&self, next: &Ownership) {
        assert!(self.machine.is_primary(), "only a primary decides a record");
        let Some(open) = &next.open else { return };
        if let Some(before) = self.machine.record().and_then(|record| record.open.as_ref()) {
            assert_eq!(before.id, open.id, "a shard takes part in one move at a time");
        }
        if next.change == Change::Given {
            assert!(
                self.open_slots.within(&open.slots).is_empty(),
                "a source gives only slots whose commands are paused"
            );
        }
    }

    /// Serves the requests in order. Each is answered when its record is committed.
    fn serve_requests<L: Log>(&mut self, node: &mut Node, log: &mut L, inputs: &Inputs) {
        while let Some(mut pending) = self.requests.pop_front() {
            let since = *pending.since.get_or_insert(inputs.now);
            let decided = match &pending.request {
                Some(request) => self.decide(request, node, log, inputs),
                None => Ok(true),
            };
            let result = match decided {
                Err(reason) => Err(reason),
                Ok(true) if self.machine.is_committed() => Ok(()),
                Ok(_) if !self.machine.is_primary() || inputs.now >= since + REQUEST_TIME_MAX => {
                    Err(Refusal::Uncommitted)
                }
                Ok(is_appended) => {
                    if is_appended {
                        pending.request = None;
                    }
                    return self.requests.push_front(pending);
                }
            };
            self.effects.push_back(Effect::Answer(pending.client, result));
        }
    }

    /// Returns whether the log has the request's effect.
    fn decide<L: Log>(
        &mut self,
        request: &Request,
        node: &mut Node,
        log: &mut L,
        inputs: &Inputs,
    ) -> Result<bool, Refusal> {
        let Some(record) = self
            .machine
            .request(request, facts(self.own.shard, &self.nodes, node))?
        else {
            return Ok(true);
        };
        Ok(self.append(record, node, log, inputs))
    }

    fn update_view(&mut self) {
        // A restored shard is not listed, and its layout is that of the backup.
        let view = self.machine.view(self.own.shard);
        let view = view.filter(|view| view.layout.shards.contains_key(&view.shard));
        if view != self.view {
            self.view = view;
            self.effects.push_back(Effect::ResumeClients);
        }
        let peers = self.wanted_peers();
        if peers != self.peers {
            self.directory.retain(&peers);
            self.peers.clone_from(&peers);
            self.effects.push_back(Effect::Subscribe(peers));
        }
        self.update_open_slots();
    }

    /// Logs the slots that a hint has taken away. A replica only lags behind its primary's `Given`.
    fn report_loss(&mut self) {
        let record = self.machine.record().filter(|_| self.machine.is_primary());
        let loss = record.and_then(|record| describe_loss(record, &self.machine.view(record.shard)?));
        if loss != self.loss {
            self.effects.extend(loss.clone().map(Effect::Error));
            self.loss = loss;
        }
    }

    /// The other data nodes of this shard, and those of the current shards and of the move's partner.
    fn wanted_peers(&self) -> Vec<Peer> {
        let mut peers = Vec::from_iter(self.nodes.iter().map(|node| Peer::new(self.own.shard, node)));
        if let Some(view) = &self.view {
            let partner = view.open.as_ref().map(|open| open.partner);
            for id in view.layout.current().map(|(id, _)| id).chain(partner) {
                if id != view.shard
                    && let Some(entry) = view.layout.shards.get(&id)
                {
                    peers.extend(entry.nodes.iter().map(|node| Peer::new(id, node)));
                }
            }
        }
        peers.retain(|peer| *peer != self.own);
        peers.sort();
        peers.dedup();
        peers
    }
}

fn facts<'a>(shard: ShardId, nodes: &'a [ShardNode], node: &Node) -> Facts<'a> {
    let keyspace = node.keyspace();
    let open = keyspace.ownership().and_then(|record| record.open.as_ref());
    Facts {
        shard,
        nodes,
        appended: node.appended(),
        has_keys: keyspace.len(0) > 0,
        has_other_databases: (1..=u8::MAX).any(|db| keyspace.len(db) > 0),
        move_has_keys: open.is_some_and(|open| keyspace.keys_in(&open.slots) > 0),
    }
}

//! Two engines with their own clocks, and the faults that make them forget.

use idem_engine::counters::IdemMetric;
use idem_engine::keyspace::ValueRef;
use idem_engine::{Log, NoHost, Node, Request, Session};
use idem_protocol::horizon::HorizonCause;
use idem_protocol::idem::{IdemRecord, IdemState};
use idem_protocol::resp::Args;
use idem_protocol::resp::value::{ReplyDecoder, Value};
use idem_protocol::shard::{Change, Layout, Move, MoveId, MoveStep, Ownership, ShardNode, SlotSet};
use idem_protocol::slot::slot;
use idem_protocol::wal::{Opcode, scan};
use idem_protocol::{Deadline, Epoch, NodeId, UnixMs};

use super::safeguard::Safeguard;
use crate::sim::node::log::empty_node;
use crate::sim::wire::{PARTS, SHARDS, part, shard_id};
use crate::stream::Stream;

/// The retention and the hold of every BEGIN.
pub(super) const TTL_MS: u64 = 5000;
pub(super) const HOLD_MS: u64 = 400;

/// Each shard's clock at the true time 0.
const CLOCKS_MS: [u64; SHARDS] = [1_700_000_000_000, 1_700_003_600_000];

/// The value and the deadline of a key.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Stored {
    value: Vec<u8>,
    pub(super) deadline: Deadline,
}

impl Stored {
    pub(super) fn new(record: IdemRecord<'_>, deadline: Deadline) -> Stored {
        let mut value = Vec::new();
        record.encode(&mut value);
        Stored { value, deadline }
    }

    pub(super) fn record(&self) -> IdemRecord<'_> {
        IdemRecord::decode_stored(&self.value).expect("the workers write only IDEM records")
    }

    pub(super) fn is_result(&self) -> bool {
        self.record().state == IdemState::Completed
    }
}

struct Shard {
    node: Node,
    log: Stream,
    owned: SlotSet,
    /// The length of the log that survives a loss.
    backup_bytes: usize,
}

impl Shard {
    /// Recovers `log`, and begins an epoch.
    fn start(log: Stream, owned: SlotSet, horizon_due: Option<HorizonCause>, time: UnixMs) -> Shard {
        let mut node = empty_node(time.get(), true);
        for (_, raw) in scan::records(&log.0) {
            node.recover(
                raw.end(),
                raw.time,
                raw.db,
                &raw.decode().expect("an engine has written it"),
            );
        }
        let log_time = node.log_time();
        node.open(log.appended(), log_time, Epoch::default());
        let mut shard = Shard {
            node,
            log,
            owned,
            backup_bytes: 0,
        };
        assert!(shard.node.promote(
            Epoch::default(),
            NodeId::default(),
            horizon_due,
            time,
            &mut shard.log
        ));
        shard.backup_bytes = shard.log.0.len();
        shard
    }

    fn call(&mut self, words: &[&[u8]], time: UnixMs) -> Value {
        let request = Request::resolve(Args::from(words), time).expect("the command is valid");
        let (mut out, mut decoder) = (Vec::new(), ReplyDecoder::new());
        self.node
            .execute(
                &mut Session::default(),
                request,
                &mut self.log,
                &mut NoHost,
                &mut out,
            )
            .expect("the log is never busy, and all results are in memory");
        decoder.push(&out);
        let reply = decoder.next().ok().flatten().expect("the reply is whole");
        assert!(!out.starts_with(b"-"), "{}", out.escape_ascii());
        reply
    }

    /// Logs the owned slots, and the step of an open move.
    fn announce(&mut self, index: usize, open: Option<(Change, MoveStep, &SlotSet)>, time: UnixMs) {
        let node = ShardNode {
            id: NodeId::default(),
            host: "node".to_owned(),
            port: 1,
            peer_port: 2,
        };
        let layout = Layout::new(Vec::from_iter(
            (0..SHARDS).map(|shard| (shard_id(shard), vec![node.clone()])),
        ));
        let ownership = Ownership {
            owned: self.owned.clone(),
            open: open.map(|(_, step, slots)| Move {
                id: MoveId::default(),
                step,
                partner: shard_id(1 - index),
                slots: slots.clone(),
            }),
            ..Ownership::new(
                shard_id(index),
                open.map_or(Change::Done, |(change, ..)| change),
                layout,
            )
        };
        self.node
            .append_ownership(ownership, time, &mut self.log)
            .expect("the log has room");
        // An earlier backup would own other slots.
        self.backup_bytes = self.log.0.len();
    }
}

pub(super) struct Shards {
    /// The true time in milliseconds.
    pub(super) now: u64,
    pub(super) trace: Vec<String>,
    /// The true time of the last event that has set a horizon.
    pub(super) last_loss_at: u64,
    /// Each move makes the times that it converts a little later. This is the sum of all moves.
    pub(super) drift_ms: u64,
    missing: Option<Safeguard>,
    shards: [Shard; SHARDS],
}

impl Shards {
    /// The first shard owns all slots.
    pub(super) fn new(missing: Option<Safeguard>) -> Shards {
        let shards = [0, 1].map(|index| {
            let owned = if index == 0 {
                SlotSet::all()
            } else {
                SlotSet::default()
            };
            let time = UnixMs::new(CLOCKS_MS[index]);
            let mut shard = Shard::start(Stream::default(), owned, None, time);
            shard.announce(index, None, time);
            shard
        });
        Shards {
            now: 0,
            trace: Vec::new(),
            last_loss_at: 0,
            drift_ms: 0,
            missing,
            shards,
        }
    }

    pub(super) fn lacks(&self, safeguard: Safeguard) -> bool {
        self.missing == Some(safeguard)
    }

    pub(super) fn note(&mut self, text: &str) {
        self.trace.push(format!("{:>6} {text}", self.now));
    }

    fn time(&self, shard: usize) -> UnixMs {
        UnixMs::new(CLOCKS_MS[shard] + self.now)
    }

    pub(super) fn owner_of(&self, key: &str) -> usize {
        usize::from(self.shards[1].owned.contains(slot(key.as_bytes())))
    }

    fn call_on(&mut self, shard: usize, line: &str) -> Value {
        let time = self.time(shard);
        self.shards[shard].call(&Vec::from_iter(line.split(' ').map(str::as_bytes)), time)
    }

    /// Runs `line` on the shard of `key`.
    pub(super) fn call(&mut self, key: &str, line: &str) -> Value {
        let reply = self.call_on(self.owner_of(key), line);
        if !line.ends_with("INSPECT") {
            self.note(&format!("{line} => {}", crate::nodes::text(&reply)));
        }
        reply
    }

    /// The number of BEGINs that were in doubt on the shard of `key`, since its start.
    pub(super) fn doubts(&self, key: &str) -> u64 {
        self.shards[self.owner_of(key)]
            .node
            .counters()
            .idem(IdemMetric::InDoubt)
    }

    /// The clock of the key's shard at the true time 0.
    pub(super) fn clock_ms(&self, key: &str) -> u64 {
        CLOCKS_MS[self.owner_of(key)]
    }

    /// The length of the log of the key's shard.
    pub(super) fn log_bytes(&self, key: &str) -> usize {
        self.shards[self.owner_of(key)].log.0.len()
    }

    /// The key's live record.
    pub(super) fn stored(&self, key: &str) -> Option<Stored> {
        let index = self.owner_of(key);
        let entry = self.shards[index].node.keyspace().get(0, key.as_bytes())?;
        let ValueRef::String(value) = entry.value() else {
            unreachable!("the workers write only IDEM records")
        };
        (!entry.deadline().has_expired(self.time(index))).then(|| Stored {
            value: value.to_vec(),
            deadline: entry.deadline(),
        })
    }

    /// Sends IDEMMERGE, and returns the words of its reply.
    pub(super) fn merge(&mut self, key: &str, offer: &Stored, superseded: Option<&str>) -> Vec<String> {
        let (index, deadline) = (self.owner_of(key), offer.deadline.to_string());
        let mut words = vec![b"IDEMMERGE", key.as_bytes(), deadline.as_bytes(), &offer.value];
        if let Some(owner) = superseded {
            words.extend([b"SUPERSEDE", owner.as_bytes()]);
        }
        let time = self.time(index);
        let reply = self.shards[index].call(&words, time);
        let reply = Vec::from_iter(
            reply
                .as_items()
                .expect("the reply is an array")
                .iter()
                .map(crate::nodes::text),
        );
        let IdemRecord { state, owner, .. } = offer.record();
        self.note(&format!(
            "IDEMMERGE {key} {deadline} {} {state:?} => {reply:?}",
            owner.escape_ascii()
        ));
        reply
    }

    /// Replaces the key's live record with the one that `change` makes of it. `change` also gets the shard's time.
    pub(super) fn edit(
        &mut self,
        key: &str,
        change: impl for<'r> FnOnce(IdemRecord<'r>, u64) -> Option<IdemRecord<'r>>,
    ) {
        let Some(stored) = self.stored(key) else {
            return;
        };
        let index = self.owner_of(key);
        let time = self.time(index);
        if let Some(changed) = change(stored.record(), time.get()) {
            let value = Stored::new(changed, stored.deadline).value;
            self.shards[index].call(&[b"SET", key.as_bytes(), &value, b"KEEPTTL"], time);
        }
    }

    pub(super) fn back_up(&mut self, shard: usize) {
        self.shards[shard].backup_bytes = self.shards[shard].log.0.len();
    }

    /// A node with the whole log becomes the primary.
    pub(super) fn fail_over(&mut self, shard: usize) {
        self.note(&format!("shard {shard} fails over"));
        self.back_up(shard);
        self.restart(shard, None);
    }

    pub(super) fn lose_since_backup(&mut self, shard: usize, cause: HorizonCause) {
        self.note(&format!("FAULT {cause:?} on shard {shard}"));
        self.last_loss_at = self.now;
        self.restart(shard, (!self.lacks(Safeguard::HorizonAfterLoss)).then_some(cause));
    }

    fn restart(&mut self, index: usize, horizon_due: Option<HorizonCause>) {
        let old = &self.shards[index];
        let log = Stream(old.log.0[..old.backup_bytes].to_vec());
        self.shards[index] = Shard::start(log, old.owned.clone(), horizon_due, self.time(index));
    }

    pub(super) fn flush(&mut self, shard: usize) {
        self.note(&format!("FAULT Flush on shard {shard}"));
        self.last_loss_at = self.now;
        let horizon = self.call_on(shard, "HORIZON");
        self.call_on(shard, "FLUSHALL");
        if self.lacks(Safeguard::HorizonAfterFlush) {
            self.put_horizon_back(shard, &horizon);
        }
    }

    /// Deletes one key. DEL sets no horizon, so the operator raises it before the next worker comes, as a merge does first.
    pub(super) fn delete(&mut self, key: &str) {
        self.note(&format!("FAULT DEL of {key}"));
        self.last_loss_at = self.now;
        self.call(key, &format!("DEL {key}"));
        if !self.lacks(Safeguard::HorizonAfterDelete) {
            self.call(key, &format!("HORIZON RAISE {}", self.time(self.owner_of(key))));
        }
    }

    fn put_horizon_back(&mut self, shard: usize, age_ms: &Value) {
        let age_ms = age_ms.as_int().expect("each shard has a horizon");
        self.call_on(shard, &format!("HORIZON SET {age_ms}"));
    }

    /// Moves the slots around `key` to `shard`, unless they are there.
    pub(super) fn move_key(&mut self, key: &str, shard: usize) {
        if self.owner_of(key) != shard {
            let index = (0..PARTS).find(|index| part(*index).contains(slot(key.as_bytes())));
            self.move_part(index.expect("the parts cover all slots"), 0);
        }
    }

    /// Moves a part of the slots to the other shard. A target without slots is a new server.
    pub(super) fn move_part(&mut self, index: usize, transit_ms: u64) {
        let slots = part(index);
        let source = usize::from(!self.shards[1].owned.within(&slots).is_empty());
        let target = 1 - source;
        self.note(&format!("the slots {slots} move to shard {target}"));
        let is_new = self.shards[target].owned.is_empty();
        if is_new {
            self.shards[target] =
                Shard::start(Stream::default(), SlotSet::default(), None, self.time(target));
        }
        let (sent, mut records) = (self.time(source), Vec::new());
        let node = &mut self.shards[source].node;
        node.begin_export(slots.clone());
        while node
            .export_backlog()
            .is_some_and(|backlog| !backlog.is_pass_done || backlog.keys > 0)
        {
            records.extend(node.export_batch(sent).records);
        }
        node.end_export();
        self.now += transit_ms;
        self.drift_ms += transit_ms + 1;
        let own_horizon = self.call_on(target, "HORIZON");
        self.import(target, &slots, &records, sent);
        if is_new && self.lacks(Safeguard::DropUnusedHorizon) {
            self.put_horizon_back(target, &own_horizon);
        }
        self.back_up(target);

        let (time, shard) = (self.time(source), &mut self.shards[source]);
        shard.owned = shard.owned.without(&slots);
        shard.announce(source, Some((Change::Taken, MoveStep::Cleaning, &slots)), time);
        let mut position = 0;
        while shard.node.keyspace().keys_in(&slots) > 0 {
            shard
                .node
                .remove_keys(&slots, &mut position, time, &mut shard.log);
        }
        shard.announce(source, None, time);
    }

    fn import(&mut self, target: usize, slots: &SlotSet, records: &[u8], sent: UnixMs) {
        let (time, missing) = (self.time(target), self.missing);
        let shard = &mut self.shards[target];
        shard.announce(
            target,
            Some((Change::Importing, MoveStep::Importing, slots)),
            time,
        );
        for (_, raw) in scan::records(records) {
            let sent = match missing.filter(|_| raw.opcode == Opcode::Horizon.to_byte()) {
                Some(Safeguard::MoveHorizon) if !shard.owned.is_empty() => continue,
                Some(Safeguard::ConvertHorizon) => time,
                _ => sent,
            };
            let imported = shard.node.import(&mut { raw.bytes }, sent, time, &mut shard.log);
            imported.expect("the target has room");
        }
        shard.owned = shard.owned.with(slots);
        shard.announce(target, None, time);
    }
}

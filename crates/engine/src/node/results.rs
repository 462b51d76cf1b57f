//! The node's part in spilling: it plans a command's loads, and lends its keyspace to the [`Spiller`].

use idem_protocol::command::{self, CommandId};
use idem_protocol::results::Spill;
use idem_protocol::{Deadline, UnixMs};

use super::Node;
use crate::decide::call::Call;
use crate::decide::limits::reply_bytes_max;
use crate::decide::{decide, reads_strings};
use crate::decision::Scratch;
use crate::keyspace::Keyspace;
use crate::log::Log;
use crate::request::Request;
use crate::results::{Load, Location, Spiller};
use crate::session::{Session, SessionChange};

impl Node {
    /// The state of spilling.
    pub fn spiller(&self) -> &Spiller {
        &self.spiller
    }

    /// The spiller, and the keyspace that its methods need.
    pub fn spilling(&mut self) -> (&mut Spiller, &Keyspace) {
        (&mut self.spiller, &self.keyspace)
    }

    /// See [`Spiller::next_spill`].
    pub fn next_spill(&mut self) -> Option<Spill> {
        self.spiller.next_spill(&self.keyspace, self.log_time())
    }

    /// See [`Spiller::finish`].
    pub fn finish_spill(&mut self, spill: &Spill, is_written: bool) {
        self.spiller.finish(&mut self.keyspace, spill, is_written);
    }

    /// Appends a Clock record if a result file has expired by `now`, but not by the log's time.
    ///
    /// A full log refuses the Clock records of ticks. Without this one, the file would stay, and so would the shortage.
    pub fn expire_result_files<L: Log>(&mut self, now: UnixMs, log: &mut L) {
        if self.spiller.files().expires_between(self.log_time(), now) {
            self.append_clock(now, log);
        }
    }

    /// Brings a straggler back into memory, unless its entry has changed.
    pub fn unspill(&mut self, load: &Load, value: &[u8]) {
        if self.keyspace.unspill(load.db, &load.key, load.reference, value) {
            self.spiller.note_moved_record(load.reference);
        }
    }

    /// Whether the entry still has the reference of `load`. Otherwise its file may be gone, and a failed read means nothing.
    pub fn is_current(&self, load: &Load) -> bool {
        let entry = self.keyspace.get(load.db, &load.key);
        entry.is_some_and(|entry| entry.reference() == Some(load.reference))
    }

    /// The completed record of `key`, if it has this deadline and this length. Another node has lost such a record.
    pub fn locate(&self, db: u8, key: &[u8], deadline: Deadline, value_bytes: u32) -> Option<Location> {
        let entry = self
            .keyspace
            .get(db, key)
            .filter(|entry| entry.deadline() == deadline)?;
        let Some(reference) = entry.reference() else {
            let value = entry
                .resident()
                .filter(|value| value.len() == value_bytes as usize)?;
            return Some(Location::Memory(value.to_vec()));
        };
        let key = key.into();
        (reference.value_bytes == value_bytes).then_some(Location::Disk(Load { db, key, reference }))
    }

    /// Plans the loads of `request`, or without one, of the session's transaction. Returns whether any is missing.
    #[cold]
    pub(super) fn plan_loads(
        &self,
        session: &mut Session,
        request: Option<Request<'_>>,
        now: UnixMs,
    ) -> bool {
        let mut loads = std::mem::take(&mut session.loads);
        let queued = session
            .transaction
            .iter()
            .flat_map(|transaction| transaction.requests(now));
        let mut db = session.db;
        let requests = request
            .into_iter()
            .chain(queued.filter(|_| request.is_none()))
            .map(|request| {
                db = self.selected_by(request, session, now).unwrap_or(db);
                (db, request)
            });
        let needed = requests
            .filter(|(_, request)| reads_strings(*request))
            .flat_map(|(db, request)| {
                command::keys(request.route.spec, request.args).map(move |key| (db, key))
            })
            .filter_map(|(db, key)| {
                let entry = self.keyspace.get(db, key)?;
                let reference = entry.reference().filter(|_| !entry.deadline().has_expired(now))?;
                Some((db, key, reference))
            });
        let is_missing = loads.plan(needed, reply_bytes_max(self.config.bulk_bytes_max));
        session.loads = loads;
        is_missing
    }

    /// The database that a valid SELECT chooses.
    fn selected_by(&self, request: Request<'_>, session: &Session, now: UnixMs) -> Option<u8> {
        if request.route.spec.id != CommandId::Select {
            return None;
        }
        let scratch = Scratch::default();
        let decision = decide(
            Call::new(request, session.db, &scratch),
            &mut self.view(session, now),
            &|_| false,
        );
        match decision.ok()?.effects.session? {
            SessionChange::Select(db) => Some(db),
            _ => None,
        }
    }
}

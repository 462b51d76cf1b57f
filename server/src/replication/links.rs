//! The open links of a node, and the thread that serves each.
//!
//! Reading the log and writing a copy block on the disk, so each link begins on a thread of its own. But replies wait for
//! the replicas, and each change of threads would delay every reply. A link that needs no disk therefore passes its
//! socket to the core loop, and becomes a [`DirectLink`]. A replica does so as soon as it follows the stream, and its thread
//! ends. A primary does so once the replica is current, and then sends from the [`Backlog`] in memory. Its thread
//! waits, and takes the link back when the replica falls behind the backlog or a send fails.
//!
//! [`Links::close`] stops a thread without waiting for it, so a closed link can still report, and can still be writing
//! `next/`. [`Links::receive`] therefore drops the records, the copy and the socket of a closed link. A thread also holds
//! `copy_lock` while it writes a copy, and checks under that lock that its link is still open. Neither a newer link nor
//! the next run can thus meet an old writer.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, mpsc};
use std::task::Context;
use std::time::Instant;

use idem_cluster::role::LinkId;
use idem_protocol::{Epoch, Lsn, UnixMs};
use idem_replica::first_copy::{Copied, CopyParams};
use idem_replica::follower::Follower;
use idem_replica::sender::{self, Source};
use idem_replica::{Backlog, Inbox, LinkError, LinkEvent, LinkHandle, Progress};
use idem_transport::Stream;
use idem_wal::batch::Group;
use idem_wal::storage::DiskStorage;

use super::direct::DirectLink;
use super::receiver;
use super::report::{End, Report};
use crate::os::exit::end_at_once;

/// Carries a report to the core loop, from any thread.
type Reporter = Arc<dyn Fn(LinkId, Report) + Send + Sync>;

/// The link to the primary, and the data that it has delivered.
struct Outgoing {
    link: LinkId,
    inbox: Inbox,
    copy: Option<Box<Copied>>,
}

pub(crate) struct Links {
    report: Reporter,
    /// Each open link, and the position that the state machine has given it.
    open: BTreeMap<LinkId, (LinkHandle, Progress)>,
    direct: BTreeMap<LinkId, DirectLink>,
    backlog: Backlog,
    /// The user that opened each link on a client port.
    users: BTreeMap<LinkId, String>,
    /// Incoming links that the state machine has not answered, with the bytes after `IDEMREPL`.
    unanswered: BTreeMap<LinkId, (Stream, Vec<u8>)>,
    outgoing: Option<Outgoing>,
    /// Held while a thread writes `next/`.
    copy_lock: Arc<Mutex<()>>,
}

impl Links {
    pub(crate) fn new(report: impl Fn(LinkId, Report) + Send + Sync + 'static) -> Links {
        Links {
            report: Arc::new(report),
            open: BTreeMap::new(),
            direct: BTreeMap::new(),
            backlog: Backlog::default(),
            users: BTreeMap::new(),
            unanswered: BTreeMap::new(),
            outgoing: None,
            copy_lock: Arc::default(),
        }
    }

    /// Keeps an incoming connection until [`Links::serve`] or [`Links::close`].
    pub(crate) fn hold(&mut self, link: LinkId, stream: Stream, input: Vec<u8>, user: Option<&str>) {
        self.unanswered.insert(link, (stream, input));
        self.users.extend(user.map(|user| (link, user.to_owned())));
    }

    /// Starts the thread of a held link.
    pub(crate) fn serve(&mut self, link: LinkId, source: Source) -> io::Result<()> {
        let (stream, input) = self.unanswered.remove(&link).expect("the link has just arrived");
        self.spawn(link, move |handle, report| {
            let lend = |sender| {
                let (back, returned) = mpsc::channel();
                report(Report::Direct(End::Sending(Box::new(sender), back)));
                returned.recv().ok()
            };
            let Err(error) = sender::serve(
                stream,
                input,
                &source,
                handle,
                &|event| report(Report::Event(event)),
                &lend,
            );
            Err(error)
        })
    }

    /// Starts the thread of a link to the primary.
    pub(crate) fn connect(
        &mut self,
        link: LinkId,
        follower: Follower,
        params: CopyParams,
        storage: DiskStorage,
    ) -> io::Result<()> {
        self.outgoing = Some(Outgoing {
            link,
            inbox: Inbox::default(),
            copy: None,
        });
        let lock = Arc::clone(&self.copy_lock);
        self.spawn(link, move |handle, report| {
            receiver::receive(follower, params, &storage, &lock, &handle, report)
        })
    }

    /// Runs `body` on a new thread. Its result is the link's last report.
    fn spawn(
        &mut self,
        link: LinkId,
        body: impl FnOnce(LinkHandle, &dyn Fn(Report)) -> Result<Report, LinkError> + Send + 'static,
    ) -> io::Result<()> {
        let handle = LinkHandle::new()?;
        let reporter = Arc::clone(&self.report);
        self.open.insert(link, (handle.clone(), Progress::default()));
        std::thread::Builder::new()
            .name("link".to_owned())
            .spawn(move || {
                let report = |report| reporter(link, report);
                match body(handle, &report) {
                    Ok(last) => report(last),
                    Err(LinkError::Fatal(error)) => end_at_once(&error.to_string()),
                    Err(error) => report(Report::Event(LinkEvent::Ended(error))),
                }
            })?;
        Ok(())
    }

    /// Takes effect with the next [`Links::send`].
    pub(crate) fn advance(&mut self, link: LinkId, position: Progress) {
        self.open.entry(link).and_modify(|(_, old)| *old = position);
    }

    /// Takes effect with the next ack.
    pub(crate) fn report_space(&self, link: LinkId, lacks_space: bool) {
        if let Some((handle, _)) = self.open.get(&link) {
            handle.report_space(lacks_space);
        }
    }

    /// Takes effect with the next [`Links::send`].
    pub(crate) fn tell_counted(&self, link: LinkId, is_counted: bool) {
        if let Some((handle, _)) = self.open.get(&link) {
            handle.tell_counted(is_counted);
        }
    }

    /// Keeps a primary's group before its write. The current nodes of a cluster get it at once, and other replicas once their
    /// position has passed it.
    pub(crate) fn send_group(&mut self, group: &mut Group, written: Lsn, time: UnixMs) {
        self.backlog.push(group);
        self.send(written, time);
        let is_node_on_thread = |link| !self.users.contains_key(link) && !self.direct.contains_key(link);
        group.has_reader = self.open.keys().any(is_node_on_thread);
    }

    /// The time at which [`Links::send`] has the next heartbeat to send.
    pub(crate) fn heartbeat_at(&self) -> Option<Instant> {
        self.direct.values().filter_map(DirectLink::heartbeat_at).min()
    }

    /// The end of the last group that [`Links::send_group`] got.
    pub(crate) fn group_end(&self) -> Lsn {
        self.backlog.end()
    }

    /// Sends the records, heartbeats and acks that are due. A thread can read only the `written` log.
    pub(crate) fn send(&mut self, written: Lsn, time: UnixMs) {
        for (handle, position) in self.open.values() {
            handle.advance(position.lsn.min(written));
            handle.send_read_index(position.read_index);
        }
        let mut behind = Vec::new();
        for (link, direct) in &mut self.direct {
            let is_current = direct.send(&self.backlog, time);
            if !is_current {
                behind.push(*link);
            }
        }
        for link in behind {
            let direct = self.direct.remove(&link).expect("the link is direct");
            direct.return_to_thread();
        }
    }

    /// Whether a direct link can make progress. Otherwise the task is woken when one can.
    pub(crate) fn poll_ready(&mut self, context: &mut Context<'_>) -> bool {
        let mut is_ready = false;
        for direct in self.direct.values_mut() {
            is_ready |= direct.poll_ready(context);
        }
        is_ready
    }

    /// Whether the last [`Links::read`] has left input in a socket.
    pub(crate) fn has_input(&self) -> bool {
        self.direct.values().any(DirectLink::has_input)
    }

    /// Reads the direct links. The caller passes each report to [`Links::receive`].
    pub(crate) fn read(&mut self) -> Vec<(LinkId, Report)> {
        let mut reports = Vec::new();
        let mut ended = Vec::new();
        for (link, direct) in &mut self.direct {
            if let Err(error) = direct.receive(|report| reports.push((*link, report))) {
                reports.push((*link, Report::Event(LinkEvent::Ended(error))));
                ended.push(*link);
            }
        }
        for link in ended {
            self.direct.remove(&link);
        }
        reports
    }

    pub(crate) fn close(&mut self, link: LinkId) {
        if let Some((handle, _)) = self.open.remove(&link) {
            handle.stop();
        }
        self.direct.remove(&link);
        self.users.remove(&link);
        self.unanswered.remove(&link);
        self.outgoing.take_if(|outgoing| outgoing.link == link);
    }

    /// Keeps the records or the copy of a report, unless the link is closed. Returns the event for the state machine.
    pub(crate) fn receive(&mut self, link: LinkId, report: Report) -> Option<LinkEvent> {
        match (
            report,
            self.outgoing.as_mut().filter(|outgoing| outgoing.link == link),
        ) {
            (Report::Event(event), _) => return Some(event),
            (Report::Records(records), Some(outgoing)) => outgoing.inbox.push(records),
            (Report::Copied(copy), Some(outgoing)) => {
                outgoing.copy = Some(copy);
                return Some(LinkEvent::Copied);
            }
            (Report::Direct(end), _) if self.open.contains_key(&link) => match DirectLink::new(end) {
                Ok(direct) => _ = self.direct.insert(link, direct),
                Err(error) => return Some(LinkEvent::Ended(error.into())),
            },
            (Report::Direct(_), _) | (_, None) => {}
        }
        None
    }

    /// Whether another node has opened `link`.
    pub(crate) fn is_incoming(&self, link: LinkId) -> bool {
        self.open.contains_key(&link)
            && self
                .outgoing
                .as_ref()
                .is_none_or(|outgoing| outgoing.link != link)
    }

    /// The received records that wait for log space.
    pub(crate) fn inbox(&self) -> Option<&Inbox> {
        self.outgoing.as_ref().map(|outgoing| &outgoing.inbox)
    }

    /// The same, and their link.
    pub(crate) fn inbox_mut(&mut self) -> Option<(LinkId, &mut Inbox)> {
        self.outgoing
            .as_mut()
            .map(|outgoing| (outgoing.link, &mut outgoing.inbox))
    }

    /// Makes the finished copy replace the log at the next start, and returns its end. The arguments describe the old log.
    pub(crate) fn commit_copy(&mut self, old_epoch: Epoch, old_end: Lsn) -> Result<Lsn, LinkError> {
        let copy = self.outgoing.as_mut().and_then(|outgoing| outgoing.copy.take());
        let copy = copy.expect("the link has reported a copy");
        let end = copy.end;
        match copy.commit(old_epoch, old_end) {
            Err(LinkError::Fatal(error)) => end_at_once(&error.to_string()),
            result => result.map(|()| end),
        }
    }

    /// The incoming links whose user is selected.
    pub(crate) fn opened_by(&self, is_selected: impl Fn(&str) -> bool) -> Vec<LinkId> {
        let selected = self.users.iter().filter(|(_, user)| is_selected(user));
        selected.map(|(link, _)| *link).collect()
    }

    /// The links that no user has opened. On a cluster node, these are the links between peer ports.
    pub(crate) fn without_user(&self) -> Vec<LinkId> {
        Vec::from_iter(
            self.open
                .keys()
                .copied()
                .filter(|link| !self.users.contains_key(link)),
        )
    }

    /// Blocks until no stopped thread writes to the data directory.
    ///
    /// This does not join the threads. One may wait seconds for a TLS handshake, and it holds no data of the run.
    pub(crate) fn join(self) {
        self.open.values().for_each(|(handle, _)| handle.stop());
        drop(self.copy_lock.lock());
    }
}

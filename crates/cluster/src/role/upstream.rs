//! A replica's link to its primary: reconnects, the search for a cluster's primary, and the clock.

use std::io;
use std::time::Duration;

use idem_link::{LinkError, LinkEvent, NodeList, Progress, reconnect_delay, recopy_delay};
use idem_protocol::clock::Lead;
use idem_protocol::{Address, Epoch, Lsn, NodeId, UnixMs};

use super::control_change::ControlChange;
use super::effect::{Effect, Level, Terms};
use super::event::LinkId;
use super::lag::Lag;
use super::local::Local;

/// A cluster node reconnects without a back-off, because replies may wait for it.
const CLUSTER_RECONNECT_DELAY: Duration = Duration::from_millis(40);

/// A conflict ends only with an operator or a new epoch.
const CONFLICT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// After this many failover timeouts, a cluster has replaced a silent primary. An earlier search could return to it.
const SEARCH_AFTER_TIMEOUTS: u32 = 2;

/// The next step depends on the primary's log, which only a tool that asks both servers can judge.
const KEEPS_DATA: &str = ". This replica keeps its data, and does not follow. \
    `idemctl status` with the addresses of both servers names the next step";

/// The state of a replica's link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState {
    /// The replica waits for its next attempt.
    Down,
    /// The handshake is running.
    Connecting,
    /// The replica is making a full copy.
    Copying,
    /// The replica follows the primary.
    Up,
}

/// Why a replica and a primary of its own deployment have refused each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkRefusal {
    /// The primary's log lacks some of the replica's records.
    Ahead,
    /// Its history no longer reaches back to the replica's epoch.
    OldEpoch,
    /// Another replica with this replica's id follows the primary.
    SameId,
}

/// A replica's knowledge of its primary.
#[derive(Debug)]
pub struct Upstream {
    address: Address,
    terms: Terms,
    /// The voters, if this node is an external replica of a cluster.
    nodes: NodeList,
    link: Option<LinkId>,
    state: LinkState,
    acknowledged: Lsn,
    last_contact: Duration,
    error: String,
    has_diverged: bool,
    /// The control file says that the replica is ahead.
    is_ahead_stored: bool,
    has_other_log: bool,
    refusal: Option<LinkRefusal>,
    /// The last [`Effect::ReportSpace`] on the present link.
    lacks_space: bool,
    /// The id of the primary that the replica has followed last, and the address by which that primary names itself.
    primary: NodeId,
    announced: Option<Address>,
    /// The primary lacks committed records of the local log.
    has_conflict: bool,
    /// The first failure since the link last worked. The back-off grows from this time.
    failing_since: Option<Duration>,
    retry_at: Duration,
    /// The epoch of the present link, until its first heartbeat.
    joining: Option<Epoch>,
    /// The highest lsn that the primary is known to have.
    primary_end: Lsn,
    lag: Lag,
    lead: Lead,
}

impl Upstream {
    /// The primary's address.
    pub fn address(&self) -> &Address {
        &self.address
    }

    /// The state of the link.
    pub fn state(&self) -> LinkState {
        self.state
    }

    /// The time since the link was last up, or since the node got this primary.
    pub fn silent_for(&self, now: Duration) -> Duration {
        now.saturating_sub(self.last_contact)
    }

    /// The reason why the last link ended. Empty while the link is up.
    pub fn error(&self) -> &str {
        &self.error
    }

    /// Whether the primary cannot continue the local log. An operator should not promote such a node.
    pub fn has_diverged(&self) -> bool {
        self.has_diverged
    }

    /// Whether the replica has met a primary of its deployment that lacks some of its records, and has followed none since.
    pub fn is_ahead(&self) -> bool {
        self.terms == Terms::Replica { is_ahead: true }
    }

    /// Whether the last primary that answered belongs to another deployment, for example because its disk was replaced.
    pub fn has_other_log(&self) -> bool {
        self.has_other_log
    }

    /// The refusal that has ended the last attempt. [`LinkRefusal::SameId`] also outlasts the primary, because it matters most
    /// when an operator looks for a replica to promote.
    pub fn refusal(&self) -> Option<LinkRefusal> {
        self.refusal
    }

    /// Whether this node is an external replica of a cluster.
    pub fn follows_cluster(&self) -> bool {
        !self.nodes.is_empty()
    }

    /// Whether the primary's replies can wait for this node's acks under `sync-replicas`. Those of a cluster's primary never do.
    pub(super) fn can_be_counted(&self) -> bool {
        !self.is_cluster_node() && !self.follows_cluster()
    }

    /// The id and the address for clients of the primary, while its heartbeats arrive.
    pub(super) fn followed(&self, local: &Local) -> Option<(NodeId, &Address)> {
        let is_heard =
            self.state == LinkState::Up && local.since(self.last_contact) < local.inputs.timeouts.failover;
        let address = self.announced.as_ref().unwrap_or(&self.address);
        (is_heard && !address.is_unspecified()).then_some((self.primary, address))
    }

    /// The age of the replica's data. `time` is the server's clock, and `log_time` the time of the last record.
    pub fn lag(&self, time: UnixMs, log_time: UnixMs) -> Duration {
        self.lag.at(time, log_time)
    }

    /// The voters of the followed cluster, if `address` belongs to it. REPLICAOF keeps them, because that node may be dead.
    pub fn nodes_with(&self, address: &Address) -> NodeList {
        if self.address == *address || self.nodes.contains(address) {
            self.nodes.clone()
        } else {
            NodeList::default()
        }
    }

    pub(super) fn new(address: Address, nodes: NodeList, terms: Terms, now: Duration) -> Upstream {
        Upstream {
            address,
            terms,
            nodes,
            link: None,
            state: LinkState::Down,
            acknowledged: Lsn::ZERO,
            last_contact: now,
            error: String::new(),
            has_diverged: false,
            is_ahead_stored: terms == Terms::Replica { is_ahead: true },
            has_other_log: false,
            refusal: None,
            lacks_space: false,
            primary: NodeId::default(),
            announced: None,
            has_conflict: false,
            failing_since: None,
            retry_at: now,
            joining: None,
            primary_end: Lsn::ZERO,
            lag: Lag::default(),
            lead: Lead::default(),
        }
    }

    /// REPLICAOF has named another address. That changes nothing about which logs the replica accepts.
    pub(super) fn move_to(&mut self, address: Address, local: &mut Local) {
        self.close(local);
        let nodes = self.nodes_with(&address);
        *self = Upstream {
            is_ahead_stored: self.is_ahead_stored,
            ..Upstream::new(address, nodes, self.terms, local.inputs.now)
        };
    }

    pub(super) fn has_conflict(&self) -> bool {
        self.has_conflict
    }

    pub(super) fn owns(&self, link: LinkId) -> bool {
        self.link == Some(link)
    }

    /// Whether the local log has everything that the primary had when the link began.
    pub(super) fn has_caught_up(&self, local: &Local) -> bool {
        self.state == LinkState::Up && local.inputs.log.synced >= self.primary_end
    }

    /// Changes the terms of the next link.
    pub(super) fn set_terms(&mut self, terms: Terms) {
        self.terms = terms;
    }

    /// Ends the back-off, because the operator may have removed the cause of the failures.
    pub(super) fn retry_now(&mut self) {
        self.retry_at = Duration::ZERO;
        self.failing_since = None;
    }

    fn is_cluster_node(&self) -> bool {
        matches!(self.terms, Terms::ClusterNode { .. })
    }

    /// Opens a link when one is due, and acknowledges the synced records.
    pub(super) fn tick(&mut self, local: &mut Local) {
        let inputs = local.inputs;
        // The hello names one end, so the whole log must be synced first.
        let is_synced = inputs.log.synced == inputs.log.appended;
        // A replica with waiting records does not read, so it cannot tell.
        let has_lost_cluster = !self.nodes.is_empty()
            && self.state == LinkState::Up
            && inputs.inbox_bytes == 0
            && self.silent_for(inputs.now) >= SEARCH_AFTER_TIMEOUTS * inputs.timeouts.failover;
        match self.link {
            Some(_) if is_synced && has_lost_cluster => {
                self.time_out("the cluster's primary has stopped its heartbeats", local);
            }
            Some(link) if inputs.log.synced > self.acknowledged => {
                self.acknowledged = inputs.log.synced;
                let position = Progress {
                    lsn: self.acknowledged,
                    read_index: 0,
                };
                local.emit(Effect::Advance(link, position));
            }
            None if is_synced && inputs.now >= self.retry_at => {
                let link = local.new_link();
                self.link = Some(link);
                self.state = LinkState::Connecting;
                self.acknowledged = inputs.log.synced;
                self.lacks_space = false;
                local.emit(Effect::Connect {
                    link,
                    address: self.address.clone(),
                    terms: self.terms,
                });
            }
            _ => {}
        }
        self.report_space(local);
    }

    fn report_space(&mut self, local: &mut Local) {
        let lacks_space = local.inputs.log.lacks_space && self.can_be_counted();
        if let Some(link) = self.link
            && std::mem::replace(&mut self.lacks_space, lacks_space) != lacks_space
        {
            local.emit(Effect::ReportSpace(link, lacks_space));
        }
    }

    /// Takes a report of the present link. Returns true if it proves that the primary is working.
    pub(super) fn receive(&mut self, link: LinkId, event: LinkEvent, local: &mut Local) -> bool {
        let address = &self.address;
        let appended = local.inputs.log.appended;
        match event {
            LinkEvent::Following {
                node,
                address: announced,
                epoch,
                end,
                nodes,
            } => {
                local.log(
                    Level::Info,
                    format!("following the primary {address} from lsn {appended}; it is in epoch {epoch} at lsn {end}"),
                );
                self.state = LinkState::Up;
                self.joining = Some(epoch);
                self.has_diverged = false;
                self.has_other_log = false;
                self.refusal = None;
                self.set_ahead(false);
                self.primary = node;
                self.announced = announced;
                self.primary_end = end;
                self.last_contact = local.inputs.now;
                self.error.clear();
                self.learn_nodes(&nodes, local);
                if self.can_be_counted() {
                    local.pairing.note_primary(node);
                }
            }
            LinkEvent::Heartbeat(time) => return self.heartbeat(time, local),
            LinkEvent::Counted(is_counted) => {
                local.pairing.set_counted(is_counted);
                local.store_pairing();
            }
            LinkEvent::Copying(reason) => {
                local.pairing.set_counted(false);
                local.store_pairing();
                if appended == Lsn::ZERO {
                    local.log(Level::Info, format!("copying the primary {address}"));
                } else {
                    local.log(
                        Level::Warn,
                        format!("beginning a full resync from the primary {address}: {reason}"),
                    );
                }
                // The long back-off of a copy grows from the first copy, and not from the start of an earlier outage.
                if !self.has_diverged {
                    self.failing_since = None;
                }
                self.state = LinkState::Copying;
                self.refusal = None;
                self.has_diverged = true;
                self.has_other_log = false;
            }
            // The link must not commit the copy itself. It could do so after a promotion, and the next start would then
            // replace acknowledged writes.
            LinkEvent::Copied => local.emit(Effect::CommitCopy(link)),
            LinkEvent::Ended(LinkError::Diverged(lsn)) => {
                local.log(
                    Level::Warn,
                    format!(
                        "the primary {address} is missing the unacknowledged records from lsn {lsn} to {appended}; \
                         restarting to truncate them"
                    ),
                );
                self.restart(Some(lsn), local);
            }
            LinkEvent::Ended(error) => self.fail(&error, local),
            LinkEvent::Joined { .. }
            | LinkEvent::Acknowledged(_)
            | LinkEvent::LacksSpace(_)
            | LinkEvent::BackedUp(..) => {
                unreachable!("only a link to a replica reports this")
            }
        }
        false
    }

    pub(super) fn restart(&mut self, truncate_at: Option<Lsn>, local: &mut Local) {
        self.close(local);
        local.is_closing = true;
        local.emit(Effect::Restart { truncate_at });
    }

    /// Returns false for the first heartbeat of a link, because a stalled primary sends that one too.
    fn heartbeat(&mut self, time: UnixMs, local: &mut Local) -> bool {
        let inputs = local.inputs;
        let joining = self.joining.take();
        let is_applied = inputs.inbox_bytes == 0 && inputs.log.appended >= self.primary_end;
        self.lag
            .heartbeat(time, is_applied.then_some(inputs.log.appended));
        self.last_contact = inputs.now;

        let time = time.max(inputs.log_time).get();
        let own = inputs.time.get();
        let new = self.lead.correct(time, own, joining.is_some(), inputs.now);
        let clock_offset_ms = inputs
            .clock_offset_ms
            .saturating_add(new.cast_signed() - own.cast_signed());
        local.adopt_time(UnixMs::new(new));
        // A server that was demoted before the first record of its promotion needs no horizon either.
        let has_outdated_marks =
            self.is_ahead_stored || (local.horizon_due.is_some() && !self.is_cluster_node());
        if let Some(epoch) = joining
            && (epoch != local.newest_epoch || has_outdated_marks)
        {
            local.emit(Effect::TryStore(ControlChange::Following {
                epoch,
                clock_offset_ms,
            }));
        }
        // A link that fails right after each handshake must not reset the back-off.
        if joining.is_none() {
            self.failing_since = None;
        }
        joining.is_none()
    }

    /// Takes the result of [`Effect::TryStore`].
    pub(super) fn stored(&mut self, change: &ControlChange, result: Result<(), String>, local: &mut Local) {
        match (change, result) {
            (ControlChange::Following { .. }, Ok(())) => self.is_ahead_stored = false,
            (ControlChange::Following { .. }, Err(error)) => self.fail(
                &LinkError::Disk(format!("cannot update the control file: {error}")),
                local,
            ),
            (ControlChange::Ahead, Ok(())) => self.is_ahead_stored = true,
            // The next refusal tries again.
            (ControlChange::Ahead, Err(error)) => local.emit(Effect::LogLink(
                Level::Error,
                format!("cannot store that this replica is ahead: {error}; retrying"),
            )),
            _ => {}
        }
    }

    fn set_ahead(&mut self, value: bool) {
        if let Terms::Replica { is_ahead } = &mut self.terms {
            *is_ahead = value;
        }
    }

    /// Stores the voters of the cluster that this external replica follows.
    fn learn_nodes(&mut self, nodes: &NodeList, local: &mut Local) {
        if !self.is_cluster_node() && self.nodes != *nodes {
            self.nodes.clone_from(nodes);
            local.emit(Effect::TryStore(ControlChange::ReplicaOf(Some(
                nodes.join(&self.address),
            ))));
        }
    }

    pub(super) fn close(&mut self, local: &mut Local) {
        if let Some(link) = self.link.take() {
            local.emit(Effect::Close(link));
        }
        self.state = LinkState::Down;
    }

    pub(super) fn time_out(&mut self, reason: &'static str, local: &mut Local) {
        self.fail(&io::Error::other(reason).into(), local);
    }

    /// Closes the link, and chooses the time and the address of the next attempt.
    fn fail(&mut self, error: &LinkError, local: &mut Local) {
        if let LinkError::Redirected { nodes, .. } = error
            && !nodes.is_empty()
        {
            self.learn_nodes(nodes, local);
        }
        let now = local.inputs.now;
        let is_searching = !self.nodes.is_empty() && self.failing_since.is_some();
        let is_cluster_node = self.is_cluster_node();
        self.has_conflict |= matches!(error, LinkError::Conflict { .. });
        let mut down_for = || local.since(*self.failing_since.get_or_insert(now));
        let delay = match self.state {
            LinkState::Copying => recopy_delay(down_for()),
            _ if self.has_conflict => CONFLICT_RETRY_DELAY,
            _ if is_cluster_node => CLUSTER_RECONNECT_DELAY,
            _ => reconnect_delay(down_for()),
        };
        self.retry_at = now + delay;
        self.close(local);
        let next = self.nodes.next_after(&self.address, error);
        let failed = std::mem::replace(&mut self.address, next);
        let needs_operator = matches!(
            error,
            LinkError::OtherCluster { .. } | LinkError::OldEpoch(_) | LinkError::Conflict { .. }
        );
        self.refusal = match error {
            LinkError::OldEpoch(_) => Some(LinkRefusal::OldEpoch),
            LinkError::SameId { .. } => Some(LinkRefusal::SameId),
            _ if error.is_ahead() => Some(LinkRefusal::Ahead),
            _ => self.refusal.filter(|earlier| *earlier == LinkRefusal::SameId),
        };
        if error.is_ahead() {
            self.set_ahead(true);
            self.has_other_log = false;
            if !self.is_ahead_stored {
                local.emit(Effect::TryStore(ControlChange::Ahead));
            }
        }
        self.has_other_log |= matches!(error, LinkError::OtherCluster { .. }) && !is_cluster_node;
        self.has_diverged |= needs_operator;
        let text = error.to_string().replace(char::is_control, " ");
        // The steps of a search must neither flood the log nor hide the cause in INFO.
        let is_search_step = is_searching
            && match error {
                // A failure of TLS needs an operator.
                LinkError::Network(error) => error.kind() != io::ErrorKind::InvalidData,
                other => matches!(other, LinkError::Redirected { .. }),
            };
        if text == self.error || (is_search_step && !self.error.is_empty()) {
            return;
        }
        if needs_operator || error.is_ahead() {
            let advice = if is_cluster_node { "" } else { KEEPS_DATA };
            local.log(
                Level::Error,
                format!("refusing the primary {failed}: {text}{advice}"),
            );
        } else {
            local.log(
                Level::Warn,
                format!("the link to the primary {failed} is down: {text}; retrying"),
            );
        }
        self.error = text;
    }

    /// Logs how much the node may lack at its promotion.
    pub(super) fn log_possible_loss(&self, local: &mut Local) {
        let address = &self.address;
        let end = local.inputs.log.appended;
        let loss = if self.primary_end == Lsn::ZERO {
            format!(
                "this process has never followed the old primary {address}, which may be any amount ahead"
            )
        } else {
            format!(
                "the old primary {address} was known to be {} bytes ahead, {} ms ago",
                self.primary_end
                    .max(end.plus(local.inputs.inbox_bytes))
                    .bytes_since(end),
                local.since(self.last_contact).as_millis()
            )
        };
        local.log(
            Level::Warn,
            format!("promoting this replica at lsn {end}; {loss}"),
        );
    }
}

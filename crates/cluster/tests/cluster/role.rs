//! The roles that REPLICAOF controls, under every short sequence of events. The simulator covers the cluster's roles.
//!
//! A small driver performs the effects and checks after each one that the node is consistent.

use std::collections::BTreeSet;
use std::time::Duration;

use idem_cluster::failover::Timeouts;
use idem_cluster::role::{Effect, Event, Inputs, LinkId, RoleMachine, Terms};
use idem_link::{LinkError, LinkEvent, NodeList, SourceRole};
use idem_protocol::control::{Control, PendingChange, Role};
use idem_protocol::{Address, Epoch, Lsn, NodeId, UnixMs};

#[derive(Clone, Copy, Debug)]
enum RoleAction {
    ReplicaOf(Option<u16>),
    /// The newest link to a primary, open or not, completes its handshake and gets a heartbeat.
    Follow,
    Copied,
    Fail,
    /// That link finds that the primary lacks records.
    Refuse,
    ReplicaConnects,
    ToggleFullDisk,
    Stop,
}

const STEPS: [RoleAction; 10] = [
    RoleAction::ReplicaOf(None),
    RoleAction::ReplicaOf(Some(1)),
    RoleAction::ReplicaOf(Some(2)),
    RoleAction::Follow,
    RoleAction::Copied,
    RoleAction::Fail,
    RoleAction::Refuse,
    RoleAction::ReplicaConnects,
    RoleAction::ToggleFullDisk,
    RoleAction::Stop,
];

const PRIMARY_EPOCH: Epoch = Epoch { number: 40, nonce: 1 };

#[derive(Default)]
struct Driver {
    machine: RoleMachine,
    control: Control,
    inputs: Inputs,
    is_replica: bool,
    is_closing: bool,
    has_followed: bool,
    /// The replica has refused a primary, and has neither followed one nor been promoted since.
    is_ahead: bool,
    newest_link: Option<LinkId>,
    outgoing: Option<(LinkId, Address)>,
    serving: BTreeSet<LinkId>,
}

impl Driver {
    fn drive(&mut self, event: Event) {
        self.machine.handle(event, self.inputs);
        while let Some(effect) = self.machine.next_effect() {
            if let Some(result) = self.perform(effect) {
                self.machine.handle(result, self.inputs);
            }
        }
    }

    fn perform(&mut self, effect: Effect) -> Option<Event> {
        match effect {
            Effect::TryStore(change) => {
                change.apply(&mut self.control);
                let result = Event::Stored(change, Ok(()));
                return Some(result);
            }
            Effect::Demote => self.is_replica = true,
            Effect::AppendEpochStart { number, .. } => {
                assert!(self.is_replica && !self.is_closing && self.outgoing.is_none());
                assert_eq!(self.control.role, Role::Primary, "the role is stored first");
                assert!(
                    number > self.inputs.epoch.number
                        && (!self.has_followed || number > PRIMARY_EPOCH.number)
                );
                if !self.inputs.log.is_unwritable {
                    (self.is_replica, self.inputs.epoch.number) = (false, number);
                    return Some(Event::EpochStarted);
                }
            }
            Effect::Connect { link, address, terms } => {
                assert!(self.is_replica && !self.is_closing);
                assert_eq!(address.to_string(), self.control.primary_address);
                let is_ahead = self.is_ahead;
                assert_eq!(
                    terms,
                    Terms::Replica { is_ahead },
                    "no address makes a replica forget"
                );
                assert!(self.outgoing.replace((link, address)).is_none());
                self.newest_link = Some(link);
            }
            Effect::Serve {
                link,
                role: SourceRole::Primary,
                ..
            } => {
                assert!(!self.is_replica && self.serving.insert(link));
            }
            Effect::Close(link) => {
                self.outgoing.take_if(|(open, _)| *open == link);
                self.serving.remove(&link);
            }
            Effect::CommitCopy(link) => {
                // A copy from an abandoned primary would replace acknowledged writes at the next start.
                assert_eq!(self.outgoing.as_ref().map(|(open, _)| *open), Some(link));
                return Some(Event::CopyCommitted(Lsn::ZERO));
            }
            Effect::Restart { .. } => self.is_closing = true,
            _ => {}
        }
        None
    }

    fn report(&mut self, event: LinkEvent) {
        if let Some(link) = self.newest_link {
            self.drive(Event::Link(link, event));
        }
    }

    fn take(&mut self, step: RoleAction) {
        match step {
            // The server answers LOADING instead.
            RoleAction::ReplicaOf(_) if self.is_closing => {}
            RoleAction::ReplicaOf(port) => {
                let primary = port.map(|port| Address {
                    host: "a".to_owned(),
                    port,
                });
                self.is_ahead &= primary.is_some();
                self.machine.replica_of(primary.as_ref()).apply(&mut self.control);
                self.drive(Event::ReplicaOf(primary));
            }
            RoleAction::Follow => {
                self.has_followed |= self.outgoing.is_some();
                self.is_ahead &= self.outgoing.is_none();
                self.report(LinkEvent::Following {
                    node: NodeId::default(),
                    address: None,
                    epoch: PRIMARY_EPOCH,
                    end: Lsn::ZERO,
                    nodes: NodeList::default(),
                });
                self.report(LinkEvent::Heartbeat(UnixMs::ZERO));
            }
            RoleAction::Copied => self.report(LinkEvent::Copied),
            RoleAction::Fail => self.report(LinkEvent::Ended(LinkError::Stopped)),
            RoleAction::Refuse => {
                self.is_ahead |= self.outgoing.is_some();
                self.report(LinkEvent::Ended(LinkError::Differs(Lsn::ZERO)));
            }
            RoleAction::ReplicaConnects => {
                let (link, peer) = (self.machine.new_link(), Some(NodeId::default()));
                self.drive(Event::Incoming { link, peer });
            }
            RoleAction::ToggleFullDisk => self.inputs.log.is_unwritable ^= true,
            RoleAction::Stop => {
                self.is_closing = true;
                self.drive(Event::Stop);
            }
        }
        // This exceeds every back-off.
        self.inputs.now += Duration::from_secs(60);
        if self.machine.needs_ticks(self.inputs.clock_offset_ms) {
            self.drive(Event::Tick);
        }

        let is_stored_replica = self.control.role == Role::Replica;
        assert!(
            self.serving.is_empty() || !self.is_replica,
            "a replica serves no replicas"
        );
        assert!(self.is_replica || !is_stored_replica);
        assert_eq!(self.control.pending_change == PendingChange::Ahead, self.is_ahead);
        assert_eq!(self.outgoing.is_some(), is_stored_replica && !self.is_closing);
        if let Some((_, address)) = &self.outgoing {
            assert_eq!(address.to_string(), self.control.primary_address);
        }
        assert!(is_stored_replica || self.is_closing || self.inputs.log.is_unwritable || !self.is_replica);
    }
}

#[test]
fn every_sequence_keeps_the_stored_role_the_links_and_the_engine_consistent() {
    const LENGTH: u32 = 5;
    for number in 0..STEPS.len().pow(LENGTH) {
        let steps = (0..LENGTH).map(|place| STEPS[number / STEPS.len().pow(place) % STEPS.len()]);
        let run = || {
            let mut driver = Driver::default();
            driver.inputs.timeouts = Timeouts::from_millis(1000, 2000, 0, 0);
            steps.clone().for_each(|step| driver.take(step));
        };
        assert!(
            std::panic::catch_unwind(run).is_ok(),
            "{:?}",
            steps.clone().collect::<Vec<_>>()
        );
    }
}

/// A back-off from an earlier outage would delay the return of a replica that was only stopped.
#[test]
fn a_replica_reconnects_within_100_ms_after_a_link_that_has_worked() {
    let mut driver = Driver::default();
    for step in [
        RoleAction::ReplicaOf(Some(1)),
        RoleAction::Fail,
        RoleAction::Fail,
        RoleAction::Follow,
    ] {
        driver.take(step);
    }
    // Only the second heartbeat proves that the link works.
    driver.report(LinkEvent::Heartbeat(UnixMs::ZERO));
    driver.report(LinkEvent::Ended(LinkError::Stopped));
    assert!(driver.outgoing.is_none());
    driver.inputs.now += Duration::from_millis(100);
    driver.drive(Event::Tick);
    assert!(driver.outgoing.is_some());
}

/// A primary with `sync-replicas` refuses its clients until the replica is back.
#[test]
fn a_replica_reconnects_within_a_second_after_an_outage_of_any_length() {
    let mut driver = Driver::default();
    driver.take(RoleAction::ReplicaOf(Some(1)));
    for _ in 0..1000 {
        driver.report(LinkEvent::Ended(LinkError::Stopped));
        assert!(driver.outgoing.is_none());
        driver.inputs.now += Duration::from_secs(1);
        driver.drive(Event::Tick);
        assert!(driver.outgoing.is_some());
    }
}

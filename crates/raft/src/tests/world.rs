//! Plays the servers of a test cluster: checks every event, and relays each link so that a test can cut it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread::spawn;

use idem_cluster::register::{NodeStatus, Register, Topology};
use idem_protocol::NodeId;
use idem_protocol::repl::{self, Message};
use idem_transport::PeerAuth;

use crate::message::Notice;
use crate::{Consensus, Event};

#[derive(Clone, Default)]
pub(super) struct Seen {
    pub topology: Option<Topology>,
    pub refusal: Option<String>,
    pub gone: Vec<NodeId>,
    pub has_conflict: bool,
    pub statuses: BTreeMap<NodeId, NodeStatus>,
}

#[derive(Default)]
pub(super) struct World {
    pub running: Mutex<BTreeMap<String, Consensus>>,
    /// Pairs of a connecting and an accepting address.
    pub cuts: Mutex<BTreeSet<(String, String)>>,
    /// Every register that any node has reported.
    pub history: Mutex<BTreeMap<u64, Register>>,
    /// The test starts a majority from old copies.
    pub allows_forks: AtomicBool,
    pub violations: Mutex<Vec<String>>,
}

impl World {
    pub(super) fn record(&self, seen: &mut Seen, event: Event) {
        let version = seen
            .topology
            .as_ref()
            .map_or(0, |topology| topology.register.version);
        let is_valid = match event.clone() {
            Event::Topology(topology) => {
                let register = &seen.topology.insert(topology).register;
                let mut history = self.history.lock().unwrap();
                let is_unique = history.entry(register.version).or_insert(register.clone()) == register;
                register.version >= version && (is_unique || self.allows_forks.load(Relaxed))
            }
            Event::Status(node, status) => {
                seen.statuses.insert(node, status);
                status.version <= version
            }
            Event::Gone(node) => {
                seen.gone.push(node);
                true
            }
            Event::Conflict(_) => {
                !std::mem::replace(&mut seen.has_conflict, true) && self.allows_forks.load(Relaxed)
            }
            Event::Refused(reason) => seen.refusal.replace(reason).is_none(),
        };
        if !is_valid {
            self.violations
                .lock()
                .unwrap()
                .push(format!("{event:?} after version {version}"));
        }
    }

    pub(super) fn serve(
        self: Arc<World>,
        mut outer: TcpStream,
        address: String,
        auth: &PeerAuth,
    ) -> io::Result<()> {
        if !self.running.lock().unwrap().contains_key(&address) {
            return Ok(());
        }
        let mut handshake = auth.handshake(None)?;
        while handshake.wanted_bytes() > 0 {
            let mut bytes = vec![0; handshake.wanted_bytes()];
            outer.read_exact(&mut bytes)?;
            handshake.receive(&bytes)?;
            outer.write_all(&handshake.take_output())?;
        }
        let input = read_frame(&mut outer)?;
        let Ok(Some((Message::Hello(hello), _))) = repl::decode(&input) else {
            panic!("no hello")
        };
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let inner = TcpStream::connect(listener.local_addr()?)?;
        if let Some(consensus) = self.running.lock().unwrap().get(&address) {
            consensus.accept(listener.accept()?.0.into(), input);
        }
        for (source, target) in [(outer.try_clone()?, inner.try_clone()?), (inner, outer)] {
            let (world, pair) = (self.clone(), (hello.address.clone(), address.clone()));
            spawn(move || world.relay(source, target, &pair));
        }
        Ok(())
    }

    /// A connection that has lost bytes stays half-open for good.
    fn relay(&self, mut source: TcpStream, mut target: TcpStream, pair: &(String, String)) {
        let (mut buffer, mut is_cut) = ([0; 4096], false);
        let _ = target.set_nodelay(true);
        while let Ok(size @ 1..) = source.read(&mut buffer) {
            is_cut |= self.cuts.lock().unwrap().contains(pair);
            if !is_cut && target.write_all(&buffer[..size]).is_err() {
                break;
            }
        }
        if !is_cut {
            let _ = target.shutdown(Shutdown::Both);
        }
    }
}

pub(super) fn read_frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut body = vec![0; u32::from_le_bytes(length) as usize];
    stream.read_exact(&mut body)?;
    Ok([&length[..], &body].concat())
}

pub(super) fn read_notice(stream: &mut TcpStream) -> io::Result<Notice> {
    let frame = read_frame(stream)?;
    Ok(serde_json::from_slice(&frame[5..]).unwrap())
}

//! Proxies at the peer ports that read the messages between shards. A test can thus stop a move at any step.
//!
//! The links inside a cluster always pass.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use idem_protocol::repl::{self, LinkKind, Message};
use idem_protocol::shard::{FRAME_PREFIX_BYTES, ShardMessage};
use idem_transport::PEER_MAGIC;

use crate::wait::wait_until;

type Filter = Box<dyn FnMut(&ShardMessage) -> bool + Send>;

#[derive(Default)]
struct State {
    filter: Option<Filter>,
    /// The messages that wait.
    held: usize,
    /// Rises with each cut. A link of an earlier generation is closed.
    generation: u64,
    sockets: Vec<TcpStream>,
    ports: Vec<SocketAddr>,
    is_dropped: bool,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The proxies of one deployment.
#[derive(Default)]
pub struct Gate(Arc<Shared>);

impl Gate {
    /// Opens a proxy for one peer port, and returns its port.
    pub(super) fn guard(&self, peer: SocketAddr) -> u16 {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
        let address = listener.local_addr().expect("the listener is bound");
        let shared = Arc::clone(&self.0);
        shared.lock().ports.push(address);
        std::thread::spawn(move || {
            for dialer in listener
                .incoming()
                .flatten()
                .take_while(|_| !shared.lock().is_dropped)
            {
                let shared = Arc::clone(&shared);
                std::thread::spawn(move || relay(dialer, peer, shared));
            }
        });
        address.port()
    }

    /// Holds back each message for which `filter` is true, and all later ones in the same direction of its link.
    pub fn hold(&self, filter: impl FnMut(&ShardMessage) -> bool + Send + 'static) {
        self.0.lock().filter = Some(Box::new(filter));
        self.0.changed.notify_all();
    }

    /// Waits until a message is held back.
    #[track_caller]
    pub fn wait_until_held(&self) {
        wait_until("a message is held back", || self.is_holding());
    }

    /// Whether a message is held back.
    pub fn is_holding(&self) -> bool {
        self.0.lock().held > 0
    }

    /// Lets all messages pass. The held ones arrive late.
    pub fn release(&self) {
        self.hold(|_| false);
        wait_until("the held messages have passed", || !self.is_holding());
    }

    /// Closes all links between shards, and drops the held messages.
    pub fn cut(&self) {
        let mut state = self.0.lock();
        state.generation += 1;
        state
            .sockets
            .drain(..)
            .for_each(|socket| _ = socket.shutdown(Shutdown::Both));
        self.0.changed.notify_all();
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        self.cut();
        self.0.lock().is_dropped = true;
        // Wakes the accepting threads.
        let ports = self.0.lock().ports.clone();
        ports.iter().for_each(|address| _ = TcpStream::connect(address));
    }
}

fn relay(dialer: TcpStream, peer: SocketAddr, shared: Arc<Shared>) -> io::Result<()> {
    let acceptor = TcpStream::connect(peer)?;
    dialer.set_nodelay(true)?;
    acceptor.set_nodelay(true)?;
    let pass = |mut from: &TcpStream, mut to: &TcpStream, count: usize| {
        let mut bytes = vec![0; count];
        from.read_exact(&mut bytes)?;
        to.write_all(&bytes).map(|()| bytes)
    };
    // Each greeting has the magic, a version, a nonce and an address. The dialer then sends two proofs, the acceptor one.
    for (from, to) in [(&dialer, &acceptor), (&acceptor, &dialer)] {
        let header = pass(from, to, PEER_MAGIC.len() + 1 + 32 + 2)?;
        pass(
            from,
            to,
            u16::from_le_bytes(*header.last_chunk().expect("the header ends with a length")).into(),
        )?;
    }
    pass(&dialer, &acceptor, 64)?;
    pass(&acceptor, &dialer, 32)?;
    let hello = read_frame(&dialer)?;
    (&acceptor).write_all(&hello)?;
    let is_between_shards =
        matches!(repl::decode(&hello), Ok(Some((Message::Hello(hello), _))) if hello.kind == LinkKind::Shard);
    let generation = {
        let mut state = shared.lock();
        if is_between_shards {
            state.sockets.extend([dialer.try_clone()?, acceptor.try_clone()?]);
        }
        state.generation
    };
    let forward = |mut from: &TcpStream, mut to: &TcpStream| {
        let _ = match is_between_shards {
            true => forward_messages(from, to, &shared, generation),
            false => io::copy(&mut from, &mut to).map(drop),
        };
        let _ = to.shutdown(Shutdown::Write);
    };
    std::thread::scope(|scope| {
        scope.spawn(|| forward(&acceptor, &dialer));
        forward(&dialer, &acceptor);
    });
    // The clones are needed only while the link is open.
    let ends = [dialer.peer_addr().ok(), acceptor.local_addr().ok()];
    shared.lock().sockets.retain(|socket| {
        socket.peer_addr().is_ok_and(|peer| Some(peer) != ends[0]) && socket.local_addr().ok() != ends[1]
    });
    Ok(())
}

fn read_frame(mut from: &TcpStream) -> io::Result<Vec<u8>> {
    let mut prefix = [0; FRAME_PREFIX_BYTES];
    from.read_exact(&mut prefix)?;
    let mut frame = prefix.to_vec();
    frame.resize(FRAME_PREFIX_BYTES + u32::from_le_bytes(prefix) as usize, 0);
    from.read_exact(&mut frame[FRAME_PREFIX_BYTES..]).map(|()| frame)
}

fn forward_messages(
    from: &TcpStream,
    mut to: &TcpStream,
    shared: &Shared,
    generation: u64,
) -> io::Result<()> {
    loop {
        let frame = read_frame(from)?;
        let message =
            ShardMessage::decode(&frame[FRAME_PREFIX_BYTES..]).expect("a node sends valid messages");
        let mut state = shared.lock();
        while state.generation == generation && state.filter.as_mut().is_some_and(|filter| filter(&message)) {
            state.held += 1;
            state = shared.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
            state.held -= 1;
        }
        if state.generation != generation {
            return Ok(());
        }
        drop(state);
        to.write_all(&frame)?;
    }
}

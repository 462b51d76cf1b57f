//! A flood of TLS handshakes. It replays one ClientHello, so only the server computes.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::Duration;

use idem_transport::{Stream, Tls};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use socket2::SockRef;

use crate::wait::wait_until;

const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
struct Shared {
    is_stopped: AtomicBool,
    answers: AtomicUsize,
}

pub(super) struct Flood {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Flood {
    /// Keeps `count` handshakes open at each address. Returns once the servers have answered as many.
    pub(super) fn start(addresses: [SocketAddr; 3], count: usize, tls: &Tls) -> Flood {
        let maximum = getrlimit(Resource::Nofile).maximum;
        // With too few descriptors, the flood is smaller.
        let _ = setrlimit(
            Resource::Nofile,
            Rlimit {
                current: maximum,
                maximum,
            },
        );
        let shared = Arc::<Shared>::default();
        let hello = client_hello(tls);
        let spawn = |address| {
            let shared = Arc::clone(&shared);
            let hello = hello.clone();
            std::thread::spawn(move || attack(address, count, &hello, &shared))
        };
        let flood = Flood {
            threads: addresses.map(spawn).into(),
            shared,
        };
        wait_until("the flood has begun", || {
            flood.shared.answers.load(Relaxed) >= 3 * count
        });
        flood
    }
}

impl Drop for Flood {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Relaxed);
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

fn attack(address: SocketAddr, count: usize, hello: &[u8], shared: &Shared) {
    let begin = || {
        let mut socket = TcpStream::connect_timeout(&address, TIMEOUT)?;
        // A reset leaves no port in TIME_WAIT.
        SockRef::from(&socket).set_linger(Some(Duration::ZERO))?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.write_all(hello).map(|()| socket)
    };
    let mut open = std::collections::VecDeque::<TcpStream>::new();
    while !shared.is_stopped.load(Relaxed) {
        if open.len() >= count
            && open
                .pop_front()
                .is_some_and(|mut oldest| oldest.read_exact(&mut [0]).is_ok())
        {
            shared.answers.fetch_add(1, Relaxed);
        }
        match begin() {
            Ok(socket) => open.push_back(socket),
            // The node is dead.
            Err(_) => std::thread::sleep(Duration::from_millis(20)),
        }
    }
}

fn client_hello(tls: &Tls) -> Vec<u8> {
    let record = || {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let socket = TcpStream::connect(listener.local_addr()?)?;
        let mut server = listener.accept()?.0;
        let mut hello = Vec::new();
        // The client sends its hello, and fails at the end of its input.
        server.shutdown(std::net::Shutdown::Write)?;
        drop(Stream::connect(socket, Some(tls), "127.0.0.1", TIMEOUT));
        server.read_to_end(&mut hello).map(|_| hello)
    };
    record().expect("loopback works")
}

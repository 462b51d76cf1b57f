//! The attacks, one function each. Every attack is bounded by a count or a duration.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use socket2::{Domain, Protocol, Socket, Type};

use super::cores;

/// A connect times out when an attack has filled the server's accept queue.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of source addresses. Each has its own range of ephemeral ports.
const SOURCES: u8 = 8;

/// Runs `attack(index)` on `threads` threads pinned to the attackers' core, and joins them.
fn from_threads(threads: usize, attack: impl Fn(usize) + Sync) {
    std::thread::scope(|scope| {
        for index in 0..threads {
            let attack = &attack;
            scope.spawn(move || {
                cores::pin_to_attacker_core();
                attack(index);
            });
        }
    });
}

/// Connects from one of several loopback addresses. Closing sends a reset, so that no port stays in TIME_WAIT.
pub fn connect(address: SocketAddr, number: usize) -> std::io::Result<TcpStream> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, Some(Protocol::TCP))?;
    let source = u8::try_from(number % usize::from(SOURCES)).expect("the remainder fits a u8");
    socket.bind(&SocketAddr::from((Ipv4Addr::new(127, 0, 1, source + 1), 0)).into())?;
    socket.set_linger(Some(Duration::ZERO))?;
    socket.connect_timeout(&address.into(), CONNECT_TIMEOUT)?;
    Ok(socket.into())
}

/// The connections of [`open_and_drop`] send one of these before they close.
const PAYLOADS: [&[u8]; 5] = [
    b"",
    b"PING\r\n",
    b"*5\r\n$4\r\nIDEM\r\n$6\r\nstolen",
    b"IDEM dropped BEGIN f o 60000\r\n",
    b"*x\r\n",
];

/// Opens and drops `count` connections from two threads. Returns the number of successful connects.
pub fn open_and_drop(address: SocketAddr, count: usize) -> u64 {
    const THREADS: usize = 2;
    let made = AtomicU64::new(0);
    from_threads(THREADS, |thread| {
        for number in (thread..count).step_by(THREADS) {
            if let Ok(mut stream) = connect(address, number) {
                // The server may already have closed the connection.
                let _ = stream.write_all(PAYLOADS[number / THREADS % PAYLOADS.len()]);
                made.fetch_add(1, Ordering::Relaxed);
            }
        }
    });
    made.into_inner()
}

/// Opens `count` connections that each send one PING and then stay idle.
///
/// # Panics
/// When a connection gets no PONG.
pub fn idle_connections(address: SocketAddr, count: usize) -> Vec<TcpStream> {
    let connections = Mutex::new(Vec::with_capacity(count));
    const THREADS: usize = 2;
    from_threads(THREADS, |thread| {
        for number in (thread..count).step_by(THREADS) {
            let mut stream = connect(address, number).expect("the server accepts the connection");
            let mut reply = [0; 7];
            stream
                .write_all(b"PING\r\n")
                .and_then(|()| stream.set_read_timeout(Some(Duration::from_secs(20))))
                .and_then(|()| stream.read_exact(&mut reply))
                .expect("the server replies to PING");
            assert_eq!(&reply, b"+PONG\r\n");
            let mut connections = connections.lock().expect("no thread panicked");
            connections.push(stream);
        }
    });
    connections.into_inner().expect("no thread panicked")
}

/// Closes the connections on the attackers' core, because a reset costs the sender CPU time too.
pub fn close_all(connections: Vec<TcpStream>) {
    let connections = Mutex::new(connections);
    from_threads(1, |_| connections.lock().expect("no thread panicked").clear());
}

/// Opens connections that pipeline about 64 KiB of copies of `request` and never read.
pub fn never_read(address: SocketAddr, connections: usize, request: &[u8]) -> Vec<TcpStream> {
    let all = Mutex::new(Vec::new());
    from_threads(1, |_| {
        all.lock()
            .expect("no thread panicked")
            .extend(pipeline(address, connections, request));
    });
    all.into_inner().expect("no thread panicked")
}

fn pipeline(address: SocketAddr, connections: usize, request: &[u8]) -> Vec<TcpStream> {
    let pipelined = request.repeat((64 << 10) / request.len() + 1);
    let mut all = Vec::new();
    for number in 0..connections {
        let Ok(mut stream) = connect(address, number) else {
            continue;
        };
        if stream.write_all(request).is_ok() && stream.set_nonblocking(true).is_ok() {
            let _ = stream.write(&pipelined);
            all.push(stream);
        }
    }
    all
}

/// For `time`, connections pipeline `request` and read 256 bytes of the replies per millisecond.
pub fn read_slowly(address: SocketAddr, connections: usize, request: &[u8], time: Duration) {
    let end = Instant::now() + time;
    from_threads(1, |_| {
        let mut streams = pipeline(address, connections, request);
        let mut buffer = [0; 256];
        while Instant::now() < end {
            // Pacing is the attack: there is no event to wait for.
            std::thread::sleep(Duration::from_millis(1));
            streams.retain_mut(|stream| match stream.read(&mut buffer) {
                Ok(count) => count > 0,
                Err(error) => error.kind() == ErrorKind::WouldBlock,
            });
        }
    });
}

/// For `time`, repeatedly connects, sends `bytes` and waits for the server to close. Returns the number of connections.
pub fn send_and_reconnect(address: SocketAddr, bytes: &[u8], time: Duration) -> u64 {
    let end = Instant::now() + time;
    let made = AtomicU64::new(0);
    from_threads(2, |thread| {
        for number in (thread..).step_by(2) {
            if Instant::now() >= end {
                return;
            }
            let Ok(mut stream) = connect(address, number) else {
                continue;
            };
            let _ = stream.set_read_timeout(Some(Duration::from_secs(5)));
            let _ = stream.write_all(bytes);
            let _ = stream.read_to_end(&mut Vec::new());
            made.fetch_add(1, Ordering::Relaxed);
        }
    });
    made.into_inner()
}

/// For `time`, connections send `bytes` in a loop at full speed and discard the replies. Returns the bytes sent.
pub fn send_without_pause(address: SocketAddr, connections: usize, bytes: &[u8], time: Duration) -> u64 {
    let end = Instant::now() + time;
    let sent = AtomicU64::new(0);
    from_threads(connections, |number| {
        let Ok(mut stream) = connect(address, number) else {
            return;
        };
        if stream.set_nonblocking(true).is_err() {
            return;
        }
        let mut replies = vec![0; 64 << 10];
        let mut at = 0;
        while Instant::now() < end {
            let mut idle = true;
            match stream.write(&bytes[at..]) {
                Ok(count) => {
                    at = (at + count) % bytes.len();
                    sent.fetch_add(u64::try_from(count).unwrap_or(0), Ordering::Relaxed);
                    idle = false;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) => return,
            }
            match stream.read(&mut replies) {
                Ok(0) => return,
                Ok(_) => idle = false,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) => return,
            }
            if idle {
                std::thread::sleep(Duration::from_micros(200));
            }
        }
    });
    sent.into_inner()
}

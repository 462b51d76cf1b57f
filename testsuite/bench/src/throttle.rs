//! A TCP proxy that limits the bytes per second from a primary to one replica, or leaves their link half open.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::convert::{to_f64, to_u64};

/// The rate of a proxy that does not throttle.
pub(super) const UNLIMITED: u64 = u64::MAX;

/// The rate of a half-open link. Nothing passes in either direction, not even a close.
const SILENT: u64 = 0;

/// A running proxy. Its listener stays open until the benchmark exits.
pub(super) struct Throttle {
    pub(super) address: SocketAddr,
    bytes_per_second: Arc<AtomicU64>,
}

impl Throttle {
    /// Starts a proxy without a limit.
    pub(super) fn start(primary: SocketAddr) -> io::Result<Throttle> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let address = listener.local_addr()?;
        let bytes_per_second = Arc::new(AtomicU64::new(UNLIMITED));
        let rate = Arc::clone(&bytes_per_second);
        std::thread::spawn(move || {
            for replica in listener.incoming().map_while(Result::ok) {
                // After an error, the replica reconnects.
                let _ = relay(&replica, primary, &rate);
            }
        });
        Ok(Throttle {
            address,
            bytes_per_second,
        })
    }

    pub(super) fn set(&self, bytes_per_second: u64) {
        self.bytes_per_second
            .store(bytes_per_second.max(1), Ordering::Relaxed);
    }

    /// Leaves the link half open until the next [`Throttle::set`].
    pub(super) fn silence(&self) {
        self.bytes_per_second.store(SILENT, Ordering::Relaxed);
    }
}

fn relay(replica: &TcpStream, primary: SocketAddr, rate: &AtomicU64) -> io::Result<()> {
    let primary = TcpStream::connect(primary)?;
    std::thread::scope(|scope| {
        // Acknowledgements are silenced, but not throttled.
        scope.spawn(|| {
            forward(replica, &primary, || {
                wait_for_rate(rate);
                UNLIMITED
            })
        });
        forward(&primary, replica, || wait_for_rate(rate))
    })
}

/// Blocks while the link is half open.
fn wait_for_rate(rate: &AtomicU64) -> u64 {
    loop {
        match rate.load(Ordering::Relaxed) {
            SILENT => std::thread::sleep(Duration::from_millis(50)),
            bytes_per_second => return bytes_per_second,
        }
    }
}

fn forward(mut source: &TcpStream, mut target: &TcpStream, rate: impl Fn() -> u64) -> io::Result<()> {
    let mut buffer = [0; 16 << 10];
    loop {
        let count = source.read(&mut buffer).unwrap_or(0);
        let seconds = to_f64(to_u64(count)) / to_f64(rate());
        if count == 0 || target.write_all(&buffer[..count]).is_err() {
            break;
        }
        std::thread::sleep(Duration::from_secs_f64(seconds));
    }
    target.shutdown(Shutdown::Both)
}

//! Decides which connections get a socket, and fits `maxclients` to the open file limit.
//!
//! The log needs file descriptors for segments, snapshots and directory syncs, so clients that used up all descriptors would
//! stop the server. The server sets aside its own descriptors and those of its other ports, and divides the rest into three
//! pools. Each client socket holds a permit from one of them until it is closed:
//!
//! ```text
//!   accepted ─┬─▶ served ───┬─(QUIT, protocol error)──▶ lingering ─▶ closed
//!             └─▶ reserved ─┘
//! ```
//!
//! A socket that gets no permit is closed at once, so the pools bound the descriptors. Lowering a bound closes no socket.
//!
//! A limit also lets one party lock out the others, and `place` in `conn/listener.rs` prevents two cases of that. Strangers
//! can fill the served pool with connections that never log in, so a new connection displaces the oldest of those
//! (`login.rs`). An application can fill it by leaking connections, so a connection above `maxclients` takes a reserved permit.
//! It is then a guest: it may start a link, which returns the permit, or look for the leak and end it. Any other command gets an
//! error. A guest loses its permit to a new connection, or after a timeout. Only a named operator may stay, and operators get at
//! most `RESERVED_LOGINS_MAX` of these permits, so that the rest is always left for guests.

use std::cell::Cell;
use std::rc::Rc;

use idem_protocol::shard::SHARDS_MAX;
use idem_transport::AsyncStream;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::config::Options;

/// Descriptors reserved for the log, the listener, the runtime and the standard streams. About twenty are in use at a
/// time. The rest covers inherited descriptors.
const RESERVED: usize = 64;

/// Further descriptors for 40 indexes and 24 open result files. A limit up to `SMALL_LIMIT` cannot spare them.
const FOR_RESULTS: usize = 64;
const SMALL_LIMIT: usize = 256;

/// The size of each of the two small pools: the lingering sockets, and those above `maxclients`.
pub(super) const SMALL_POOL_MAX: usize = 32;

/// The connections that the metrics port keeps open.
pub(crate) const METRICS_CONNECTIONS_MAX: usize = 32;

/// The descriptors of those connections, their listener, their runtime and one file in `/proc`.
const METRICS_DESCRIPTORS: usize = METRICS_CONNECTIONS_MAX + 8;

/// The unfinished handshakes that the peer port keeps open.
pub(crate) const PEER_HANDSHAKES_MAX: usize = 16;

/// The descriptors of those handshakes, their listener and their runtime, and the links between the voters.
/// A direct link also duplicates its socket.
const PEER_DESCRIPTORS: usize = PEER_HANDSHAKES_MAX + 28;

/// The subscribers that a node of a shard serves: five nodes for each shard. It subscribes to fewer nodes.
pub(crate) const SHARD_LINKS_MAX: usize = 5 * SHARDS_MAX;

/// The size of each pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Clients; at least 1.
    pub served: usize,
    /// Closing connections whose clients get time to read the last reply.
    pub lingering: usize,
    /// Connections above `maxclients`.
    pub reserved: usize,
}

impl Bounds {
    /// The bounds for `maxclients`, or for as many clients as fit when the process may open only `descriptors` files.
    pub fn within(descriptors: usize, maxclients: usize) -> Bounds {
        let room =
            descriptors.saturating_sub(RESERVED + descriptors.saturating_sub(SMALL_LIMIT).min(FOR_RESULTS));
        // With few descriptors, served clients get at least half.
        let small = (room / 4).min(SMALL_POOL_MAX);
        Bounds {
            served: maxclients.min(room - 2 * small).max(1),
            lingering: small,
            reserved: small,
        }
    }

    /// The total descriptors that the process needs for `maxclients`.
    pub fn descriptors_for(maxclients: usize) -> usize {
        maxclients.saturating_add(2 * SMALL_POOL_MAX + RESERVED + FOR_RESULTS)
    }
}

/// The process's open file limit, or `usize::MAX` if it is unlimited.
fn descriptors_allowed() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX))
}

/// The bounds for client sockets under the present open file limit.
pub(crate) fn client_bounds(options: &Options) -> Bounds {
    bounds_within(descriptors_allowed(), options)
}

fn bounds_within(descriptors: usize, options: &Options) -> Bounds {
    Bounds::within(
        descriptors.saturating_sub(for_other_ports(options)),
        options.maxclients,
    )
}

fn wanted(options: &Options) -> usize {
    Bounds::descriptors_for(options.maxclients).saturating_add(for_other_ports(options))
}

fn for_other_ports(options: &Options) -> usize {
    let for_peers = match options.shard {
        true => PEER_DESCRIPTORS + 2 * SHARD_LINKS_MAX,
        false => options.cluster_nodes.first().map_or(0, |_| PEER_DESCRIPTORS),
    };
    options.metrics_port.map_or(0, |_| METRICS_DESCRIPTORS) + for_peers
}

/// Raises the open file limit for `maxclients` clients as far as possible. Returns how many clients fit, at least 1.
pub(crate) fn clients_allowed(options: &Options) -> usize {
    raise(wanted(options));
    let descriptors = descriptors_allowed();
    let maxclients = options.maxclients;
    let allowed = bounds_within(descriptors, options).served;
    if allowed < maxclients {
        tracing::warn!(
            "maxclients is {allowed} instead of {maxclients}: this process may open only {descriptors} files (ulimit -n)"
        );
    }
    allowed
}

/// Predicts the result of [`clients_allowed`] without changing the limit.
pub(crate) fn clients_possible(options: &Options) -> usize {
    let wanted = wanted(options);
    let maximum = getrlimit(Resource::Nofile).maximum;
    let maximum = maximum.map_or(usize::MAX, |maximum| {
        usize::try_from(maximum).unwrap_or(usize::MAX)
    });
    let descriptors = descriptors_allowed().max(wanted.min(maximum));
    bounds_within(descriptors, options).served
}

fn raise(wanted: usize) {
    if descriptors_allowed() >= wanted {
        return;
    }
    let maximum = getrlimit(Resource::Nofile).maximum;
    let wanted = u64::try_from(wanted).unwrap_or(u64::MAX);
    // `None` means unlimited. If the call fails, the server accepts fewer clients.
    let _ = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: Some(maximum.map_or(wanted, |maximum| maximum.min(wanted))),
            maximum,
        },
    );
}

struct Pool {
    taken: Rc<Cell<usize>>,
    bound: Cell<usize>,
}

impl Pool {
    fn new(bound: usize) -> Pool {
        Pool {
            taken: Rc::default(),
            bound: Cell::new(bound),
        }
    }

    fn has_free(&self) -> bool {
        self.taken.get() < self.bound.get()
    }

    fn take(&self) -> Option<Permit> {
        if !self.has_free() {
            return None;
        }
        self.taken.set(self.taken.get() + 1);
        Some(Permit(Rc::clone(&self.taken)))
    }
}

/// One slot of a pool, released on drop.
struct Permit(Rc<Cell<usize>>);

impl Drop for Permit {
    fn drop(&mut self) {
        let taken = self.0.get();
        assert!(taken > 0, "released more permits than were taken");
        self.0.set(taken - 1);
    }
}

/// An open socket with its permit.
pub struct Socket {
    /// Declared first, so that it closes before the permit is released.
    pub stream: AsyncStream,
    _permit: Permit,
}

impl Socket {
    /// Completes the TLS handshake, if any. The command thread only reads and writes for it.
    pub async fn handshake(self) -> (Socket, std::io::Result<()>) {
        let (stream, result) = self.stream.handshake_elsewhere().await;
        (Socket { stream, ..self }, result)
    }

    /// Sends `close_notify` and frees the TLS session, if there is one. The socket must not carry replies afterwards.
    pub fn end_tls(self) -> Socket {
        Socket {
            stream: self.stream.end_tls(),
            ..self
        }
    }
}

/// The permit pools.
pub struct Permits {
    served: Pool,
    lingering: Pool,
    reserved: Pool,
}

impl Permits {
    /// Creates pools with all permits free.
    pub fn new(bounds: Bounds) -> Permits {
        Permits {
            served: Pool::new(bounds.served),
            lingering: Pool::new(bounds.lingering),
            reserved: Pool::new(bounds.reserved),
        }
    }

    /// Resizes the pools. Existing permits stay valid.
    pub fn set_bounds(&self, bounds: Bounds) {
        self.served.bound.set(bounds.served);
        self.lingering.bound.set(bounds.lingering);
        self.reserved.bound.set(bounds.reserved);
    }

    /// Takes a permit to serve a client.
    ///
    /// # Errors
    /// Returns the stream if `maxclients` is reached.
    pub fn serve(&self, stream: AsyncStream) -> Result<Socket, AsyncStream> {
        match self.served.take() {
            Some(permit) => Ok(Socket {
                stream,
                _permit: permit,
            }),
            None => Err(stream),
        }
    }

    /// Takes a permit for a connection above `maxclients`. Closes the stream if no permit is free.
    pub fn reserve(&self, stream: AsyncStream) -> Option<Socket> {
        self.reserved.take().map(|permit| Socket {
            stream,
            _permit: permit,
        })
    }

    /// Whether [`Permits::serve`] has a free permit.
    pub fn can_serve(&self) -> bool {
        self.served.has_free()
    }

    /// Whether [`Permits::reserve`] has a free permit.
    pub fn can_reserve(&self) -> bool {
        self.reserved.has_free()
    }

    /// Exchanges a client's permit for a lingering permit. Closes the socket if no permit is free.
    pub fn linger(&self, socket: Socket) -> Option<Socket> {
        self.lingering.take().map(|permit| Socket {
            stream: socket.stream,
            _permit: permit,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Bounds, Pool, RESERVED, SMALL_POOL_MAX};

    #[test]
    fn sockets_never_use_reserved_descriptors() {
        for descriptors in 0..3000 {
            for maxclients in [1, 2, 50, 900, 10_000] {
                let bounds = Bounds::within(descriptors, maxclients);
                let all = bounds.served + bounds.lingering + bounds.reserved;
                assert!(bounds.served >= 1 && bounds.served <= maxclients, "{bounds:?}");
                assert!(
                    all <= descriptors.saturating_sub(RESERVED).max(1),
                    "{bounds:?} within {descriptors}"
                );
                // Startup computes the bounds twice, so the computation must be idempotent.
                assert_eq!(Bounds::within(descriptors, bounds.served), bounds);
            }
        }
    }

    #[test]
    fn requested_descriptors_suffice_for_maxclients() {
        for maxclients in [1, 100, 10_000] {
            let enough = Bounds::descriptors_for(maxclients);
            let bounds = Bounds::within(enough, maxclients);
            assert_eq!(
                (bounds.served, bounds.lingering, bounds.reserved),
                (maxclients, SMALL_POOL_MAX, bounds.lingering)
            );
            assert_eq!(Bounds::within(usize::MAX, maxclients).served, maxclients);
        }
        assert_eq!(Bounds::within(1024, 10_000).served, 832);
    }

    #[test]
    fn dropping_a_permit_releases_it() {
        let pool = Pool::new(2);
        let first = pool.take().unwrap();
        let second = pool.take().unwrap();
        assert!(pool.take().is_none());
        drop(first);
        let third = pool.take().unwrap();
        assert!(pool.take().is_none());
        drop((second, third));
        assert_eq!(pool.taken.get(), 0);
        assert!(Pool::new(0).take().is_none());
        // After the bound is lowered, no permit is issued until enough are released.
        let [first, second] = [(); 2].map(|()| pool.take().unwrap());
        pool.bound.set(1);
        assert!(pool.take().is_none());
        drop(first);
        assert!(pool.take().is_none());
        drop(second);
        assert!(pool.take().is_some());
    }
}

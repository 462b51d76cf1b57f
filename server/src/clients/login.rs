//! The user of a connection, and the connections that cannot stay as they are.
//!
//! A login is *pending* while the client has no user, or is a *guest*: a client above `maxclients` that has no operator's seat.
//! A pending client has [`LOGIN_TIMEOUT`], and makes room for new connections, so no number of them locks the others out.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::{Duration, Instant};

use idem_protocol::resp::decode::Limits;

use super::permits::SMALL_POOL_MAX;
use crate::acl::{DEFAULT_USER, User};

/// Redis's limits for every command before a login. The longest HELLO has seven arguments.
///
/// They also apply to a later AUTH or HELLO, because hashing a password of megabytes would block the other clients.
pub(crate) const LOGIN_LIMITS: Limits = Limits {
    bulk_bytes: 16 << 10,
    array_count: 10,
    inline_bytes: 16 << 10,
};

/// A client whose login is pending is dropped after this time.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// At `maxclients`, a client has this long to log in before a new connection displaces it.
const GRACE: Duration = Duration::from_secs(1);

/// With this many pending logins, the oldest gets no [`GRACE`]. A fast flood could otherwise hold every permit.
const FLOOD_COUNT: usize = 32;

/// The operators that may stay above `maxclients`. The other reserved permits remain for guests.
const RESERVED_LOGINS_MAX: usize = SMALL_POOL_MAX / 2;

/// The user of one client. Initially there is no user, and the client can only log in.
#[derive(Debug, Default)]
pub struct Login {
    user: RefCell<Option<Rc<User>>>,
    /// Cached, because every command reads it.
    is_unrestricted: Cell<bool>,
    /// Set while the client must log in, or is a guest.
    pending_since: Cell<Option<Instant>>,
    /// The client has arrived above `maxclients`.
    is_reserved: Cell<bool>,
}

impl Login {
    /// The user, or `None` before login.
    pub fn user(&self) -> Option<Rc<User>> {
        self.user.borrow().clone()
    }

    /// As in Redis, the name is `default` before login.
    pub(crate) fn user_name(&self) -> String {
        self.user
            .borrow()
            .as_deref()
            .map_or(DEFAULT_USER, User::name)
            .to_owned()
    }

    pub(crate) fn is_unrestricted(&self) -> bool {
        self.is_unrestricted.get()
    }

    pub(crate) fn is_reserved(&self) -> bool {
        self.is_reserved.get()
    }

    fn is_pending(&self) -> bool {
        self.pending_since.get().is_some()
    }

    pub(crate) fn is_guest(&self) -> bool {
        self.is_reserved() && self.is_pending()
    }

    /// Whether the client must log in before any other command.
    pub(crate) fn is_required(&self) -> bool {
        self.is_pending() && self.user.borrow().is_none()
    }

    pub(crate) fn is_overdue(&self, now: Instant) -> bool {
        self.pending_since
            .get()
            .is_some_and(|since| now > since + LOGIN_TIMEOUT)
    }
}

/// The clients whose logins are pending, oldest first, and those above `maxclients`.
#[derive(Debug, Default)]
pub(crate) struct Logins {
    pending: BTreeSet<(Instant, u64)>,
    pending_reserved: BTreeSet<(Instant, u64)>,
    /// All clients above `maxclients`, with a user or not.
    reserved: usize,
}

impl Logins {
    /// Makes a new client a guest.
    pub(crate) fn reserve(&mut self, id: u64, login: &Login) {
        assert!(!login.is_pending(), "the client is in no set yet");
        login.is_reserved.set(true);
        self.reserved += 1;
        self.set_user(id, login, None);
    }

    /// Whether `user` may stay on this connection. Above `maxclients`, only a limited number of operators may.
    fn may_stay(&self, login: &Login, user: &User) -> bool {
        let has_seat =
            !login.is_pending() || self.reserved - self.pending_reserved.len() < RESERVED_LOGINS_MAX;
        !login.is_reserved() || user.is_operator() && has_seat
    }

    /// Sets the user of client `id`. A login that stays pending keeps its timeout, so neither RESET nor AUTH can extend it.
    pub(crate) fn set_user(&mut self, id: u64, login: &Login, user: Option<Rc<User>>) {
        let may_stay = user.as_deref().is_some_and(|user| self.may_stay(login, user));
        if may_stay {
            self.end_pending(id, login);
        } else if !login.is_pending() {
            let now = Instant::now();
            login.pending_since.set(Some(now));
            self.pending_of(login).insert((now, id));
        }
        login
            .is_unrestricted
            .set(may_stay && user.as_deref().is_some_and(User::is_unrestricted));
        login.user.replace(user);
    }

    /// Forgets a client that has left.
    pub(crate) fn remove(&mut self, id: u64, login: &Login) {
        self.end_pending(id, login);
        self.reserved -= usize::from(login.is_reserved.take());
    }

    fn end_pending(&mut self, id: u64, login: &Login) {
        if let Some(since) = login.pending_since.take() {
            self.pending_of(login).remove(&(since, id));
        }
    }

    fn pending_of(&mut self, login: &Login) -> &mut BTreeSet<(Instant, u64)> {
        match login.is_reserved() {
            true => &mut self.pending_reserved,
            false => &mut self.pending,
        }
    }

    /// Whether there is a guest. Its permit then becomes free within [`GRACE`].
    pub(crate) fn has_pending_reserved(&self) -> bool {
        !self.pending_reserved.is_empty()
    }

    /// The guest that must give up its reserved permit. Without the grace, an application that reconnects in a loop would
    /// displace each operator in the middle of its TLS handshake.
    pub(crate) fn displaceable_reserved(&self) -> Option<u64> {
        let (since, id) = self.pending_reserved.first()?;
        (since.elapsed() >= GRACE).then_some(*id)
    }

    /// The client that must make room for a new connection, if any.
    pub(crate) fn displaceable(&self, maxclients: usize) -> Option<u64> {
        let (since, id) = self.pending.first()?;
        (self.pending.len() >= FLOOD_COUNT.min(maxclients / 2) || since.elapsed() >= GRACE).then_some(*id)
    }
}

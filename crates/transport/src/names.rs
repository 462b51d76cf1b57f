//! The table of addresses that all links of a process share.
//!
//! Each name has a thread that repeats its lookup. A connect uses the last answer, so a failed or slow lookup delays
//! nothing. Only the first connect to a name waits, because it has no other address to try.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The interval between lookups while the name's address works.
const REFRESH_EVERY: Duration = Duration::from_secs(5);
/// The interval while connects fail, because the name may have moved.
const RETRY_EVERY: Duration = Duration::from_millis(250);
/// A node of a shard needs the names of 64 clusters.
const NAMES_MAX: usize = 512;
/// A connect opens a socket for each address.
const ADDRESSES_MAX: usize = 8;

#[derive(Debug)]
struct Entry {
    /// In the order of their next use. The ports are 0.
    addresses: Vec<SocketAddr>,
    /// The reason why the last lookup has failed.
    error: Option<String>,
    used_at: Instant,
    /// A connect has failed since the last lookup began.
    is_suspect: bool,
}

#[derive(Debug, Default)]
struct Table {
    entries: Mutex<BTreeMap<String, Entry>>,
    changed: Condvar,
}

/// Clones share the table. The threads end soon after the last clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Names(Arc<Table>, Arc<()>);

impl Names {
    /// Adds `host` to the table, without waiting for its lookup.
    pub(crate) fn watch(&self, host: &str) -> io::Result<()> {
        if host.parse::<std::net::IpAddr>().is_ok() {
            return Ok(());
        }
        let (mut entries, used_at) = (self.0.lock(), Instant::now());
        if let Some(entry) = entries.get_mut(host) {
            entry.used_at = used_at;
            return Ok(());
        }
        if entries.len() >= NAMES_MAX {
            let oldest = entries.iter().min_by_key(|(_, entry)| entry.used_at);
            let oldest = oldest.map(|(name, _)| name.clone()).unwrap_or_default();
            entries.remove(&oldest);
        }
        let (table, clones, name) = (Arc::clone(&self.0), Arc::downgrade(&self.1), host.to_owned());
        let thread = std::thread::Builder::new().name("idem-lookup".to_owned());
        thread.spawn(move || while clones.strong_count() > 0 && table.refresh(&name) {})?;
        let entry = Entry {
            addresses: Vec::new(),
            error: None,
            used_at,
            is_suspect: false,
        };
        entries.insert(host.to_owned(), entry);
        Ok(())
    }

    /// The addresses of `host`, the last good one first. `None` means that its first lookup has taken longer than `wait`.
    pub(crate) fn get(&self, host: &str, port: u16, wait: Duration) -> io::Result<Option<Vec<SocketAddr>>> {
        if let Ok(ip) = host.parse() {
            return Ok(Some(vec![SocketAddr::new(ip, port)]));
        }
        self.watch(host)?;
        let is_pending = |entries: &mut BTreeMap<String, Entry>| {
            let entry = entries.get(host);
            entry.is_some_and(|entry| entry.addresses.is_empty() && entry.error.is_none())
        };
        let waited = self.0.changed.wait_timeout_while(self.0.lock(), wait, is_pending);
        let (mut entries, _) = waited.unwrap_or_else(PoisonError::into_inner);
        let Some(entry) = entries.get_mut(host) else {
            return Ok(None);
        };
        let mut addresses = entry.addresses.clone();
        addresses.iter_mut().for_each(|address| address.set_port(port));
        match &entry.error {
            _ if !addresses.is_empty() => Ok(Some(addresses)),
            Some(error) => Err(io::Error::new(ErrorKind::NotFound, error.clone())),
            None => Ok(None),
        }
    }

    /// A link to `address` is open, so the next connect begins there.
    pub(crate) fn succeeded(&self, host: &str, address: SocketAddr) {
        self.update(host, |entry| {
            entry.addresses.sort_by_key(|known| known.ip() != address.ip());
        });
    }

    /// A link has failed to open. If `address` has accepted the connection, it may belong to another service by now.
    pub(crate) fn failed(&self, host: &str, address: Option<SocketAddr>) {
        self.update(host, |entry| {
            let ip = address.map(|address| address.ip());
            entry.addresses.sort_by_key(|known| Some(known.ip()) == ip);
            entry.is_suspect = true;
        });
    }

    fn update(&self, host: &str, change: impl FnOnce(&mut Entry)) {
        self.0.lock().get_mut(host).map(change);
        self.0.changed.notify_all();
    }
}

impl Table {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Looks up `host`, and waits until the next lookup is due. Returns false once the table has dropped the name.
    fn refresh(&self, host: &str) -> bool {
        let found = (host, 0).to_socket_addrs();
        if let Some(entry) = self.lock().get_mut(host) {
            // The name of a removed node may never resolve again.
            let is_wanted = entry.used_at.elapsed() < REFRESH_EVERY;
            (entry.is_suspect, entry.error) = (
                found.is_err() && is_wanted,
                found.as_ref().err().map(io::Error::to_string),
            );
            if let Ok(found) = found {
                let rank = |address: &SocketAddr| entry.addresses.iter().position(|old| old == address);
                let mut found = Vec::from_iter(found);
                found.sort_by_key(|address| rank(address).unwrap_or(usize::MAX));
                found.truncate(ADDRESSES_MAX);
                entry.addresses = found;
            }
        }
        self.changed.notify_all();
        std::thread::sleep(RETRY_EVERY);
        let is_fine =
            |entries: &mut BTreeMap<String, Entry>| entries.get(host).is_some_and(|entry| !entry.is_suspect);
        let waited = self
            .changed
            .wait_timeout_while(self.lock(), REFRESH_EVERY, is_fine);
        waited
            .unwrap_or_else(PoisonError::into_inner)
            .0
            .contains_key(host)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(last: u8) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, last], 0))
    }

    fn names_with(host: &str) -> Names {
        let names = Names::default();
        let entry = Entry {
            addresses: [1, 2, 3].map(address).into(),
            error: None,
            used_at: Instant::now(),
            is_suspect: false,
        };
        names.0.lock().insert(host.to_owned(), entry);
        names
    }

    #[test]
    fn a_failed_lookup_keeps_the_last_answer() {
        // This lookup fails without a name server.
        let host = "no\0de";
        let names = names_with(host);
        assert!(names.0.refresh(host) && names.0.lock()[host].error.is_some());
        let found = names.get(host, 0, Duration::ZERO).unwrap().unwrap();
        assert_eq!(found, [1, 2, 3].map(address));
    }

    #[test]
    fn the_last_good_address_comes_first_and_a_bad_one_last() {
        let names = names_with("node");
        let order = || names.get("node", 0, Duration::ZERO).unwrap().unwrap();
        names.succeeded("node", address(3));
        assert_eq!(order(), [3, 1, 2].map(address));
        names.failed("node", None);
        assert_eq!(order(), [3, 1, 2].map(address));
        names.failed("node", Some(address(3)));
        assert_eq!(order(), [1, 2, 3].map(address));
    }
}

//! Pins keep a snapshot and the log after it while a replica copies them.
//!
//! A pin must not fill the primary's disk. It therefore holds a bounded amount of log, and a bounded time after its link.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use idem_protocol::Lsn;

/// A replica closes its link while it loads its copy, which takes about a second per million keys. This covers 4 billion.
const LOAD_TIME_MAX: Duration = Duration::from_secs(2 * 3600);

/// A client can park a pin with every link, under a new name. Beyond this count, the oldest pin ends.
const PARKED_MAX: usize = 64;

/// The pins of one log. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Pins(Arc<Mutex<Table>>);

#[derive(Debug, Default)]
struct Table {
    next_number: u64,
    held: BTreeMap<u64, Held>,
    /// A pin has existed since the last call of [`Pins::take_activity`].
    is_active: bool,
}

#[derive(Debug)]
struct Held {
    lsn: Lsn,
    log_bytes_max: u64,
    /// The replica that will return for this pin, and the latest time for that.
    parked: Option<(String, Instant)>,
}

/// One pin. Dropping it releases the files.
#[derive(Debug)]
pub struct Pin {
    pins: Pins,
    number: u64,
}

impl Pins {
    /// Keeps the log from `lsn` on, and the snapshot that starts there. The pin breaks for good once the log's end is more
    /// than `log_bytes_max` ahead of it.
    pub fn pin(&self, lsn: Lsn, log_bytes_max: u64) -> Pin {
        let mut table = self.table();
        let number = table.next_number;
        table.next_number += 1;
        table.is_active = true;
        let held = Held {
            lsn,
            log_bytes_max,
            parked: None,
        };
        table.held.insert(number, held);
        Pin {
            pins: self.clone(),
            number,
        }
    }

    /// Takes over the pin that an earlier link has parked for `replica`.
    pub fn resume(&self, replica: &str) -> Option<Pin> {
        let mut table = self.table();
        let mut all = table.held.iter_mut();
        let (number, held) =
            all.find(|(_, held)| held.parked.as_ref().is_some_and(|(name, _)| name == replica))?;
        held.parked = None;
        Some(Pin {
            pins: self.clone(),
            number: *number,
        })
    }

    /// Whether any pin has existed since the last call. Retention must then run again, because the pin may have ended.
    pub fn take_activity(&self) -> bool {
        let mut table = self.table();
        let has_pins = !table.held.is_empty();
        std::mem::replace(&mut table.is_active, has_pins)
    }

    /// Breaks all pins, because the disk is nearly full.
    pub fn break_all(&self) {
        self.table().held.clear();
    }

    /// Breaks the pins that exceed their bounds, and returns the lsns of the others. `end` is the end of the log.
    pub fn in_force(&self, end: Lsn, now: Instant) -> Vec<Lsn> {
        let mut table = self.table();
        table.held.retain(|_, held| {
            end.get().saturating_sub(held.lsn.get()) <= held.log_bytes_max
                && held.parked.as_ref().is_none_or(|(_, until)| now < *until)
        });
        table.held.values().map(|held| held.lsn).collect()
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Pin {
    /// Releases the snapshot and the log below `lsn`.
    pub fn advance(&self, lsn: Lsn) {
        if let Some(held) = self.pins.table().held.get_mut(&self.number) {
            held.lsn = held.lsn.max(lsn);
        }
    }

    /// Keeps the pin after its link has ended, until `replica` has loaded its copy and calls [`Pins::resume`].
    pub fn park(self, replica: String, now: Instant) {
        let mut table = self.pins.table();
        if let Some(held) = table.held.get_mut(&self.number) {
            held.parked = Some((replica, now + LOAD_TIME_MAX));
        }
        let parked = table.held.iter().filter(|(_, held)| held.parked.is_some());
        if let Some((&oldest, _)) = parked.rev().nth(PARKED_MAX) {
            table.held.remove(&oldest);
        }
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        let mut table = self.pins.table();
        table
            .held
            .retain(|number, held| *number != self.number || held.parked.is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pin_ends_with_its_owner_its_log_bound_or_its_time() {
        let pins = Pins::default();
        let now = Instant::now();
        let at = Lsn::new;
        drop(pins.pin(at(10), 100));
        assert_eq!(pins.in_force(at(10), now), []);

        let pin = pins.pin(at(10), 100);
        assert_eq!(pins.in_force(at(110), now), [at(10)]);
        pin.advance(at(50));
        assert_eq!(pins.in_force(at(150), now), [at(50)]);
        assert_eq!(pins.in_force(at(151), now), []);
        pin.advance(at(151));
        assert_eq!(pins.in_force(at(151), now), [], "a broken pin stays broken");

        pins.pin(at(10), 100).park("a".to_owned(), now);
        assert!(pins.resume("b").is_none());
        let resumed = pins.resume("a").unwrap();
        assert_eq!(pins.in_force(at(10), now + LOAD_TIME_MAX), [at(10)]);
        resumed.park("a".to_owned(), now);
        assert_eq!(pins.in_force(at(10), now + LOAD_TIME_MAX / 2), [at(10)]);
        assert_eq!(pins.in_force(at(10), now + LOAD_TIME_MAX), []);
    }

    #[test]
    fn closed_links_leave_a_bounded_number_of_pins() {
        let pins = Pins::default();
        let now = Instant::now();
        let at = Lsn::new;
        let _open = pins.pin(at(5), 100);
        for name in 0..1000 {
            pins.pin(at(10), 100).park(name.to_string(), now);
        }
        assert_eq!(pins.in_force(at(10), now).len(), 1 + PARKED_MAX);
        assert_eq!(pins.in_force(at(10), now)[0], at(5));
        assert!(pins.resume("999").is_some());
    }
}

//! Goal: the operator's changes, in the orders that a race or an interruption can cause, give no slot two owners.

use std::sync::Arc;

use idem_protocol::shard::{Assignment, Change, Layout, Ownership, ShardEntry, ShardId, Standing};
use idem_protocol::{ClusterId, Epoch, Lsn};
use idem_shard::{Facts, Machine, Request, ShardLog};

fn id(byte: u8) -> ShardId {
    ClusterId([byte; 16])
}

/// The shards 1 and 2 have half of the slots each, and 3 and 4 have none.
fn layout(standings: &[(u8, Standing)]) -> Layout {
    let mut layout = Layout::new(vec![(id(1), Vec::new()), (id(2), Vec::new())]);
    layout
        .shards
        .extend([3, 4].map(|byte| (id(byte), ShardEntry::new(Vec::new()))));
    for (byte, standing) in standings {
        layout.shards.get_mut(&id(*byte)).unwrap().set_standing(*standing);
    }
    layout
}

/// A primary that commits each record at once.
struct Primary {
    machine: Machine,
    facts: Facts<'static>,
}

impl Primary {
    fn new(byte: u8) -> Primary {
        let facts = Facts {
            shard: id(byte),
            ..Facts::default()
        };
        let mut primary = Primary {
            machine: Machine::default(),
            facts,
        };
        let owned = layout(&[]).slots.slots_of(id(byte));
        primary.commit(Some(Ownership {
            owned,
            ..Ownership::new(id(byte), Change::Created, layout(&[]))
        }));
        primary
    }

    fn commit(&mut self, mut next: Option<Ownership>) {
        while let Some(record) = next {
            let end = Lsn::new(record.lsn.get() + 1);
            self.facts.appended = end;
            self.machine.observe(ShardLog {
                record: Some(&Arc::new(record)),
                epoch: Some(Epoch::default()),
                appended: end,
                committed: end,
            });
            next = self.machine.next_record(self.facts);
        }
    }

    fn request(&mut self, request: &Request) -> Result<(), String> {
        self.machine
            .request(request, self.facts)
            .map(|record| self.commit(record))
            .map_err(|refusal| refusal.to_string())
    }

    fn hear(&mut self, other: &Primary) {
        self.machine.hear(other.record());
        self.commit(self.machine.next_record(self.facts));
    }

    fn record(&self) -> &Arc<Ownership> {
        self.machine.announced().unwrap()
    }
}

#[test]
fn a_shard_accepts_one_successor_and_only_that_one_adopts() {
    let [first, second] = [3, 4].map(|byte| Request::Merge(layout(&[(2, Standing::Replaced(id(byte)))])));
    let [mut living, mut winner, mut loser] = [1, 3, 4].map(Primary::new);
    living.request(&first).unwrap();
    living.request(&first).unwrap();
    assert!(living.request(&second).unwrap_err().contains("already replaced"));
    for new in [&mut winner, &mut loser] {
        new.hear(&living);
        assert_eq!(
            new.request(&Request::Adopt(id(2))).is_ok(),
            new.facts.shard == id(3)
        );
    }
    assert_eq!(winner.record().owned, living.record().owned.complement());
}

#[test]
fn one_of_two_owners_of_a_version_stops() {
    let [mut low, mut high] = [3, 4].map(Primary::new);
    for shard in [&mut low, &mut high] {
        let mut record = Ownership::clone(shard.record());
        record.owned = "0".parse().unwrap();
        record.lsn = shard.facts.appended;
        record.layout.slots.assign(
            &record.owned,
            Assignment {
                owner: record.shard,
                version: 2,
            },
        );
        shard.commit(Some(record));
    }
    high.hear(&low);
    low.hear(&high);
    assert_eq!([&low, &high].map(|shard| shard.record().owned.len()), [0, 1]);
}

#[test]
fn no_layout_takes_a_slot_from_a_living_shard() {
    let mut forked = layout(&[]);
    forked.slots.assign(
        &"0".parse().unwrap(),
        Assignment {
            owner: id(2),
            version: 2,
        },
    );
    assert!(
        Primary::new(1)
            .request(&Request::Merge(forked))
            .unwrap_err()
            .contains("another history")
    );
}

#[test]
fn a_target_that_is_removed_after_an_offer_imports_nothing() {
    let [mut source, mut target] = [1, 3].map(Primary::new);
    source
        .request(&Request::Move(id(3), "0".parse().unwrap()))
        .unwrap();
    target
        .machine
        .offer(id(1), source.machine.transfer().unwrap().id)
        .unwrap();
    target
        .request(&Request::Merge(layout(&[(3, Standing::Removed)])))
        .unwrap();
    target.hear(&source);
    source.hear(&target);
    assert_eq!(
        (source.record().change, &target.record().open),
        (Change::Cancelled, &None)
    );
}

#[test]
fn a_shard_whose_log_lacks_its_adoption_keeps_its_keys() {
    let mut adopted = layout(&[(2, Standing::Replaced(id(3)))]);
    let slots = adopted.slots.slots_of(id(2));
    adopted.slots.assign(
        &slots,
        Assignment {
            owner: id(3),
            version: 2,
        },
    );
    let mut successor = Primary::new(3);
    successor.request(&Request::Merge(adopted)).unwrap();
    let refusal = successor.request(&Request::Adopt(id(2))).unwrap_err();
    assert!(refusal.contains("its log is missing that record"), "{refusal}");
}

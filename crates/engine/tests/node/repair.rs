//! The records of a damaged result file leave it, and a node supplies the records that another node has lost.

use idem_engine::results::{Load, Location};
use idem_protocol::{Deadline, UnixMs};

use crate::spilling::{complete, spilling};
use crate::support::World;

/// The records that a search returns at `now`.
fn search(world: &mut World, now: u64) -> Vec<Load> {
    let (spiller, keyspace) = world.node.spilling();
    spiller.sweep(keyspace, UnixMs::new(now));
    spiller.next_stragglers(keyspace)
}

#[test]
fn only_the_same_key_deadline_and_length_locate_a_record() {
    for is_spilled in [false, true] {
        let mut world = spilling();
        world.limit_results(if is_spilled { 1 } else { 1 << 20 });
        complete(&mut world, "a", 5000, "result");
        let record = world.serve("STRLEN a").text().parse::<u32>().unwrap();
        let deadline = world.node.keyspace().get(0, b"a").unwrap().deadline();
        let value = match world.node.locate(0, b"a", deadline, record).unwrap() {
            Location::Memory(value) if !is_spilled => value,
            Location::Disk(load) if is_spilled => world.results.read(0, b"a", load.reference).unwrap(),
            other => panic!("{other:?}"),
        };
        assert!(value.ends_with(b"result"));
        for (db, key, deadline, bytes) in [
            (1, b"a", deadline, record),
            (0, b"b", deadline, record),
            (0, b"a", Deadline::NONE, record),
            (0, b"a", deadline, record + 1),
        ] {
            assert_eq!(world.node.locate(db, key, deadline, bytes), None);
        }
    }
}

#[test]
fn a_lost_record_is_retried_at_doubling_intervals_and_at_once_for_a_waiting_node() {
    let mut world = spilling();
    complete(&mut world, "a", 3_600_000, "r");
    let file = world.node.spiller().files().used()[0].0;
    assert_eq!(search(&mut world, 10_000), []);
    assert!(world.node.spilling().0.files_mut().note_damage(file));
    assert!(!world.node.spilling().0.files_mut().note_damage(file));
    let searched = (10..=30).filter(|second| !search(&mut world, second * 1000).is_empty());
    assert_eq!(Vec::from_iter(searched), [10, 11, 12, 14, 18, 26]);

    // The earlier searches do not count, because the waiting node was not there yet.
    world.node.spilling().0.files_mut().hurry_repair(file);
    assert!(!world.node.spiller().has_tried_repair(file));
    let [load] = &search(&mut world, 31_000)[..] else {
        panic!("the search does not return the record");
    };
    // A node that connects again must not postpone its own copy.
    world.node.spilling().0.files_mut().hurry_repair(file);
    assert!(world.node.spiller().has_tried_repair(file));

    let value = world.results.read(load.db, &load.key, load.reference).unwrap();
    world.node.unspill(load, &value);
    world.spill();
    assert_eq!(search(&mut world, 100_000), []);
    assert!(world.node.spiller().files().is_list_outdated());
}

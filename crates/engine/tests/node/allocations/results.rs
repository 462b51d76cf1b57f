//! The memory of a node with result files.

use idem_engine::{NoHost, Request};
use idem_protocol::resp::Args;

use super::probes::NullLog;
use super::{ALLOCATIONS, HELD};
use crate::results::{complete, stored};
use crate::support::World;

#[test]
fn a_miss_in_the_filters_allocates_nothing() {
    let mut world = stored();
    let mut log = NullLog(world.node.appended().get());
    let mut out = Vec::with_capacity(1 << 16);
    let mut allocations = |line: &str| {
        let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        let request = Request::resolve(Args::from(words.as_slice()), world.now()).unwrap();
        let before = ALLOCATIONS.get();
        world
            .node
            .execute(&mut world.session, request, &mut log, &mut NoHost, &mut out)
            .unwrap();
        ALLOCATIONS.get() - before
    };
    assert_eq!(
        allocations("GET missing") + allocations("IDEM missing INSPECT"),
        0
    );
    // The table and the barrier grow now and then.
    let growing = (0..5000)
        .filter(|n| allocations(&format!("IDEM k{n} BEGIN f o 5000")) > 0)
        .count();
    assert!(growing < 1000, "{growing}");
}

/// Each edit returns a key from a file to the table, which adds it to the scan order.
#[test]
fn memory_levels_off_while_clients_edit_items() {
    let held_after = |rounds: u64| {
        let mut world = World::new();
        for round in 0..rounds {
            let keys = || (0..60).map(|n| format!("{round:0100}-{n}"));
            keys().for_each(|key| complete(&mut world, &key, 2000, "r"));
            world.store();
            for (key, edit) in keys().zip(["DEL $", "PEXPIRE $ 1500", "SET $ v PX 500"].iter().cycle()) {
                assert_eq!(world.serve(&edit.replace('$', &key)).written.len(), 1);
            }
            world.now += 1024;
            world.tick();
            world.node.catalog_mut().take_dead();
        }
        let before = HELD.get();
        drop(world.node);
        before - HELD.get()
    };
    let (early, late) = (held_after(10), held_after(50));
    assert!(late < early + 20_000, "{early} bytes have become {late}");
}

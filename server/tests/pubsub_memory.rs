//! The memory charged for subscriptions covers their real allocations, and a permission check allocates nothing.
//!
//! The allocator serves all tests of this executable, so it counts per thread.

#![allow(unsafe_code, reason = "a global allocator requires it; this one only counts")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use idem_protocol::command::resolve;
use idem_protocol::resp::Args;
use idem_server::acl::User;
use idem_server::pubsub::{PubSub, Subscriber, Topic};

thread_local! {
    // A const cell does not allocate on access, which would recurse.
    static HELD: Cell<i64> = const { Cell::new(0) };
    static CALLS: Cell<u64> = const { Cell::new(0) };
}

struct Counting;

/// Rounds a request up like an allocator with four size classes per power of two.
fn held(bytes: usize) -> i64 {
    let bytes = match bytes {
        0..=128 => bytes.next_multiple_of(16),
        129..=0x1_0000 => bytes.next_multiple_of((1 << (bytes - 1).ilog2()) / 4),
        _ => bytes.next_multiple_of(4096),
    };
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        CALLS.set(CALLS.get() + 1);
        HELD.set(HELD.get() + held(layout.size()));
        // SAFETY: `layout` is passed on unchanged.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        HELD.set(HELD.get() - held(layout.size()));
        // SAFETY: `pointer` came from `System.alloc` above with this layout.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

#[test]
fn a_permission_check_does_not_allocate() {
    let mut user = User::new(b"app").unwrap();
    for rule in ["+@write", "+publish", "%R~other:*", "~p:*", "&c"] {
        user.apply(rule.as_bytes()).unwrap();
    }
    for call in ["IDEM p:1 BEGIN f o 1", "DEL p:1 p:2", "PUBLISH c m"] {
        let words: Vec<_> = call.split(' ').map(str::as_bytes).collect();
        let (args, before) = (Args::from(&words[..]), CALLS.get());
        assert_eq!(
            (user.check(resolve(args).unwrap(), args), CALLS.get()),
            (Ok(()), before)
        );
    }
}

#[test]
fn the_charge_covers_all_allocations() {
    let connections = |count: u64| (0..count).map(Subscriber::new).collect::<Vec<_>>();
    // (description, connections, names per connection, topic, name generator)
    type Names = fn(u64, u32) -> Vec<u8>;
    let cases: [(&str, u64, u32, Topic, Names); 6] = [
        (
            "one connection, many names",
            1,
            20_000,
            Topic::Channel,
            |_, name| format!("user:{name:08}").into_bytes(),
        ),
        (
            "many connections, a name each",
            20_000,
            1,
            Topic::Channel,
            |id, _| format!("user:{id:08}").into_bytes(),
        ),
        ("many connections, one name", 20_000, 1, Topic::Channel, |_, _| {
            b"news".to_vec()
        }),
        ("ten names for all", 2_000, 10, Topic::Channel, |_, name| {
            format!("news:{name}").into_bytes()
        }),
        ("many patterns", 1, 10_000, Topic::Pattern, |_, name| {
            format!("user:{name:08}:*").into_bytes()
        }),
        ("a pattern each", 10_000, 1, Topic::Pattern, |id, _| {
            format!("u:{id}:[a-z]*").into_bytes()
        }),
    ];
    for (what, count, names, topic, name) in cases {
        let mut subscribers = connections(count);
        let mut pubsub = PubSub::default();
        let before = HELD.get();
        for subscriber in &mut subscribers {
            for number in 0..names {
                let name = name(subscriber.id, number);
                pubsub.subscribe(subscriber, topic, &name);
            }
        }
        let taken = HELD.get() - before;
        let charged: usize = subscribers
            .iter()
            .map(|subscriber| subscriber.memory_bytes())
            .sum();
        let charged = i64::try_from(charged).unwrap();
        subscribers
            .iter_mut()
            .for_each(|subscriber| pubsub.remove_client(subscriber));
        let left = HELD.get() - before;
        println!("{what}: {taken} bytes taken, {charged} charged");
        assert!(taken <= charged, "{what}: {taken} bytes taken, {charged} charged");
        // An emptied map keeps one node.
        assert!(left <= 2048, "{what}: {left} bytes leaked");
    }
}

//! Who goes for whose memory, whose time is up, who is woken.

use super::{Client, Clients, DropReason, Rc};
use crate::client::{PARTIAL_AFTER, STUCK_AFTER};
use crate::inbox::PubSubQueue;
use idem_engine::pubsub::{PubSub, Topic};
use idem_protocol::lsn::Lsn;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

fn address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 9))
}

#[test]
fn the_largest_goes_when_all_are_too_many() {
    let mut clients = Clients::new(1000);
    let (small, large) = (
        clients.add(address(), Instant::now()),
        clients.add(address(), Instant::now()),
    );
    clients.set_buffers(&large, 700, 200);
    assert_eq!(large.dropped(), None);
    clients.set_buffers(&small, 150, 0);
    assert_eq!(
        (large.dropped(), small.dropped()),
        (Some(DropReason::BuffersTotal), None)
    );
    assert!(clients.are_over_limit());
    // The marked one's memory counts as gone: nobody else has to go for it.
    clients.set_buffers(&small, 160, 0);
    assert_eq!(small.dropped(), None);
    clients.remove(&large);
    assert!(!clients.are_over_limit());
    assert_eq!(clients.buffers_bytes(), 160);
    clients.remove(&small);
    assert_eq!((clients.buffers_bytes(), clients.len()), (0, 0));
}

#[test]
fn a_lower_limit_holds_at_once() {
    let mut clients = Clients::new(1000);
    let [first, second] = [(); 2].map(|()| clients.add(address(), Instant::now()));
    clients.set_buffers(&first, 400, 0);
    clients.set_buffers(&second, 500, 0);
    clients.set_buffers_limit(900);
    assert_eq!((first.dropped(), second.dropped()), (None, None));
    clients.set_buffers_limit(899);
    assert_eq!(
        (first.dropped(), second.dropped()),
        (None, Some(DropReason::BuffersTotal))
    );
    clients.set_buffers_limit(2000);
    clients.set_buffers(&first, 1500, 0);
    assert_eq!(first.dropped(), None);
}

/// Who is spared goes when nobody else is left, and the bound holds all the same.
#[test]
fn the_spared_go_last() {
    let mut clients = Clients::new(1000);
    let [spared, other, last] = [(); 3].map(|()| clients.add(address(), Instant::now()));
    clients.set_buffers(&spared, 700, 0);
    clients.spare(&spared, true);
    clients.spare(&last, true);
    clients.set_buffers(&other, 200, 0);
    clients.set_buffers(&last, 200, 0);
    let reasons = || [&spared, &other, &last].map(|client| client.dropped());
    assert_eq!(reasons(), [None, Some(DropReason::BuffersTotal), None]);
    clients.remove(&other);
    clients.set_buffers(&last, 301, 0);
    assert_eq!(spared.dropped(), Some(DropReason::BuffersTotal));
    clients.spare(&last, false);
    clients.spare(&spared, false);
    clients.remove(&spared);
    clients.remove(&last);
    assert_eq!((clients.staying_bytes, clients.by_size.len()), (0, 0));
}

#[test]
fn a_pause_and_the_log_have_their_own_waiters() {
    let mut clients = Clients::new(1000);
    let [first, second, third] = [(); 3].map(|()| clients.add(address(), Instant::now()));
    clients.hold(&second, false);
    clients.wait_for_log(&third, false);
    clients.hold(&first, false);
    // Tried again, because more of it arrived.
    clients.hold(&second, true);
    clients.hold(&first, false);
    assert_eq!(clients.waiting_for_log(), 3);
    let order = |clients: &Clients| clients.held.values().map(|client| client.id).collect::<Vec<_>>();
    assert_eq!(order(&clients), [second.id, first.id]);
    clients.log_moved();
    assert_eq!(
        clients.waiting_for_log(),
        2,
        "the log says nothing to those who are held"
    );
    // The pause was over for it before the others were let go, and now it needs the log.
    clients.wait_for_log(&second, true);
    assert_eq!(order(&clients), [first.id]);
    clients.remove(&first);
    assert!(order(&clients).is_empty());
    clients.hold(&third, false);
    clients.resume();
    assert_eq!((clients.waiting_for_log(), third.held.get()), (1, false));
    clients.remove(&second);
    assert_eq!(clients.waiting_for_log(), 0);
}

#[test]
fn who_is_marked_is_no_longer_listed() {
    let mut clients = Clients::new(1000);
    let [first, second] = [(); 2].map(|()| clients.add(address(), Instant::now()));
    let listed = |clients: &Clients, only| {
        let mut ids = Vec::new();
        clients.visit(only, &mut |client| {
            ids.push((client.id, client.session.is_some()))
        });
        ids
    };
    let executing = second.session.borrow_mut();
    assert_eq!(listed(&clients, None), [(first.id, true), (second.id, false)]);
    drop(executing);
    assert_eq!(listed(&clients, Some(second.id)), [(second.id, true)]);
    assert_eq!(listed(&clients, Some(99)), []);
    clients.kill(first.id);
    clients.kill(99);
    assert_eq!(first.dropped(), Some(DropReason::Killed));
    assert_eq!(listed(&clients, None), [(second.id, true)]);
    assert_eq!(listed(&clients, Some(first.id)), []);
}

/// Against the plain rule: whenever the sum of a growing peer's fellows is over the limit, the largest goes.
#[test]
fn the_largest_is_found_as_by_looking_at_all() {
    const LIMIT: usize = 5000;
    let mut clients = Clients::new(LIMIT);
    let mut all: Vec<_> = (0..40).map(|_| clients.add(address(), Instant::now())).collect();
    let mut seed = 0x1de_u64;
    let mut random = |bound: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        usize::try_from(seed >> 33).unwrap() % bound
    };
    let mut marked = 0;
    for _ in 0..4000 {
        let index = random(all.len());
        let (input, output) = (random(300), random(300));
        let before = all[index].buffers_bytes();
        clients.set_buffers(&all[index], input, output);
        let sum: usize = all.iter().map(|client| client.buffers_bytes()).sum();
        assert_eq!(clients.buffers_bytes(), sum);
        let staying = all.iter().filter(|client| client.dropped().is_none());
        let (staying, largest) = staying.fold((0, 0), |(sum, largest), client| {
            (sum + client.buffers_bytes(), largest.max(client.buffers_bytes()))
        });
        assert!(staying <= LIMIT || input + output <= before);
        // Those that leave do so, and others come in their place; the smallest that was marked is no smaller than
        // the largest that stays.
        for client in &mut all {
            if client.dropped() == Some(DropReason::BuffersTotal) {
                assert!(client.buffers_bytes() >= largest);
                clients.remove(client);
                *client = clients.add(address(), Instant::now());
                marked += 1;
            }
        }
    }
    assert!(marked > 50, "{marked} were marked");
    for client in &all {
        clients.remove(client);
    }
    assert_eq!(
        (
            clients.buffers_bytes(),
            clients.staying_bytes,
            clients.by_size.len()
        ),
        (0, 0, 0)
    );
}

/// Who goes for another reason is counted as gone before anybody else has to go.
#[test]
fn who_leaves_anyway_makes_room() {
    let mut clients = Clients::new(1000);
    let [first, second] = [(); 2].map(|()| clients.add(address(), Instant::now()));
    clients.set_buffers(&first, 900, 0);
    first.disconnect(DropReason::Stuck);
    clients.set_buffers(&second, 800, 0);
    assert_eq!(
        (first.dropped(), second.dropped()),
        (Some(DropReason::Stuck), None)
    );
    // It may still move its buffers before its task has seen the mark.
    clients.set_buffers(&first, 2000, 0);
    assert_eq!((clients.buffers_bytes(), second.dropped()), (2800, None));
}

/// A message counts in full for everybody it is given to; who does not take it up goes, at its own limit or at that of all.
#[test]
fn messages_are_counted_and_limited() {
    let frame: Rc<[u8]> = Rc::from(vec![0; 100]);
    let cost = PubSubQueue::cost(frame.len());
    let mut clients = Clients::new(5 * cost);
    let [first, second] = [(); 2].map(|()| clients.add(address(), Instant::now()));
    clients.set_buffers(&first, 1, 2);
    assert_eq!(clients.deliver(&first, &frame, Lsn::ZERO, 2 * cost), cost);
    assert_eq!(
        (first.buffers_bytes(), clients.buffers_bytes()),
        (3 + cost, 3 + cost)
    );
    clients.deliver(&first, &frame, Lsn::ZERO, 2 * cost);
    assert_eq!((first.dropped(), first.inbox.bytes()), (None, 2 * cost));
    // One more than its own limit.
    clients.deliver(&first, &frame, Lsn::ZERO, 2 * cost);
    assert_eq!(first.dropped(), Some(DropReason::OutputLimit));
    assert!(first.inbox.is_empty());
    assert_eq!(clients.deliver(&first, &frame, Lsn::ZERO, 2 * cost), 0);
    // Until it has gone, its share of the common limit is taken.
    for _ in 0..3 {
        assert_eq!(second.dropped(), None);
        clients.deliver(&second, &frame, Lsn::ZERO, 100 * cost);
    }
    assert_eq!(second.dropped(), Some(DropReason::BuffersTotal));
    assert!(second.inbox.is_empty());
    clients.remove(&first);
    clients.remove(&second);
    assert_eq!(clients.buffers_bytes(), 0);
    assert_eq!(Rc::strong_count(&frame), 1, "nobody holds it any more");
}

#[test]
fn times_are_up_only_after_their_limit() {
    let mut clients = Clients::new(1000);
    let start = Instant::now();
    let [stuck, partial, idle, owed] = [(); 4].map(|()| clients.add(address(), start));
    stuck.note_stuck(true);
    partial.note_partial(true);
    owed.note_owed(true);
    let timeout = Duration::from_secs(3600);
    clients.sweep(start + STUCK_AFTER - Duration::from_secs(1), timeout);
    assert!(
        [&stuck, &partial, &idle, &owed]
            .iter()
            .all(|client| client.dropped().is_none())
    );
    clients.sweep(start + PARTIAL_AFTER + Duration::from_secs(5), timeout);
    assert_eq!(stuck.dropped(), Some(DropReason::Stuck));
    assert_eq!(partial.dropped(), Some(DropReason::Partial));
    clients.sweep(start + Duration::from_secs(9000), Duration::ZERO);
    assert_eq!(idle.dropped(), None);
    clients.sweep(start + Duration::from_secs(3601), timeout);
    assert_eq!((idle.dropped(), owed.dropped()), (Some(DropReason::Idle), None));
}

#[test]
fn the_barrier_wakes_whom_it_passed() {
    let mut clients = Clients::new(1000);
    let [first, second] = [(); 2].map(|()| clients.add(address(), Instant::now()));
    clients.wait_for_barrier(&first, Lsn::new(10));
    clients.wait_for_barrier(&second, Lsn::new(20));
    clients.wait_for_barrier(&second, Lsn::new(21));
    assert_eq!(clients.waiting_for_barrier(), 2);
    assert!(clients.half_waits_for_barrier(), "nobody was ever let go");
    clients.barrier_moved(Lsn::new(20));
    assert_eq!(clients.waiting_for_barrier(), 1);
    clients.barrier_moved(Lsn::new(21));
    assert_eq!(clients.waiting_for_barrier(), 0);
    // One of two had waited; a listener that does so with it says nothing about the other's next command.
    clients.wait_for_barrier(&first, Lsn::new(30));
    clients.wait_for_barrier(&second, Lsn::new(30));
    clients.barrier_moved(Lsn::new(30));
    let listener = clients.add(address(), Instant::now());
    let mut pubsub = PubSub::default();
    pubsub.subscribe(&mut listener.session.borrow_mut(), Topic::Channel, b"a");
    clients.wait_for_barrier(&listener, Lsn::new(40));
    assert_eq!(clients.waiting_for_barrier(), 1);
    assert!(!clients.half_waits_for_barrier());
    clients.wait_for_barrier(&first, Lsn::new(40));
    assert!(clients.half_waits_for_barrier());
    clients.remove(&listener);
    assert_eq!(clients.waiting_for_barrier(), 1);
}

/// Those who got messages are woken in the order in which they got them, each once, and a few at a time.
#[test]
fn mail_is_handed_out_in_handfuls() {
    let mut clients = Clients::new(1 << 20);
    let all: Vec<_> = (0..40).map(|_| clients.add(address(), Instant::now())).collect();
    let frame: Rc<[u8]> = Rc::from(*b"x");
    assert!(clients.has_handed_out(clients.mail_end()) && !clients.hand_out());
    for _ in 0..3 {
        for client in &all {
            clients.deliver(client, &frame, Lsn::ZERO, 1 << 20);
        }
    }
    let end = clients.mail_end();
    assert!(clients.hand_out(), "there are more");
    assert!(!clients.has_handed_out(end));
    let called = |clients: &[Rc<Client>]| clients.iter().filter(|client| client.called.get()).count();
    assert_eq!((called(&all), called(&all[32..])), (8, 8));
    // One that has been woken gets another message: behind the others.
    clients.deliver(&all[0], &frame, Lsn::ZERO, 1 << 20);
    assert!(!clients.has_handed_out(end) && !clients.hand_out());
    assert!(clients.has_handed_out(end));
    // What others publish meanwhile is nothing to wait for.
    clients.deliver(&all[5], &frame, Lsn::ZERO, 1 << 20);
    assert!(clients.has_handed_out(end) && !clients.has_handed_out(clients.mail_end()));
    clients.hand_out();
    assert_eq!(called(&all), 0);
}

/// However many publish one behind the other, each for as long as it may: those who read get a turn before the limit of all
/// is reached.
#[test]
fn stretches_never_fill_what_is_left() {
    const LIMIT: usize = 1 << 30;
    let mut clients = Clients::new(LIMIT);
    let client = clients.add(address(), Instant::now());
    assert_eq!(clients.stretch_bytes_max(0), 256 << 10);
    assert_eq!(clients.stretch_bytes_max(100), 100 * (16 << 10));
    for _ in 0..10_000 {
        let held = clients.buffers_bytes();
        clients.set_buffers(&client, 0, held + clients.stretch_bytes_max(usize::MAX));
    }
    assert_eq!(client.dropped(), None);
    assert!(clients.buffers_bytes() > LIMIT / 10 * 9);
}

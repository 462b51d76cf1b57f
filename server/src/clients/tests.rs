//! Client eviction, timeouts and wake-ups.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use idem_protocol::lsn::Lsn;
use proptest::collection::vec;
use proptest::{prop_assert_eq, proptest};

use super::{Client, Clients, DropReason, Wait};
use crate::clients::{PARTIAL_AFTER, STUCK_AFTER};

fn address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 9))
}

fn bytes_of(client: &Client) -> usize {
    let (input, output) = client.buffers();
    input + output
}

#[test]
fn largest_client_is_evicted_over_the_total_limit() {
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
    // The evicted client's memory does not cause a second eviction.
    clients.set_buffers(&small, 160, 0);
    assert_eq!(small.dropped(), None);
    clients.remove(&large);
    assert!(!clients.are_over_limit());
    assert_eq!(clients.buffers_bytes(), 160);
    clients.remove(&small);
    assert_eq!((clients.buffers_bytes(), clients.len()), (0, 0));
}

#[test]
fn a_lower_limit_applies_immediately() {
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

/// Records the order in which clients are woken.
struct Recorder(u64, Arc<Mutex<Vec<u64>>>);

impl Wake for Recorder {
    fn wake(self: Arc<Self>) {
        self.1.lock().unwrap().push(self.0);
    }
}

proptest! {
    /// The model of each list is a map from the client to its position.
    #[test]
    fn wait_lists_wake_exactly_their_clients_in_order(steps in vec((0..5, 0..5_usize, 0..3_usize, 0..8_u64), 0..80)) {
        let mut clients = Clients::new(1000);
        let woken = Arc::new(Mutex::new(Vec::new()));
        let all = [(); 5].map(|()| clients.add(address(), Instant::now()));
        let mut model = [(); 3].map(|()| BTreeMap::new());
        for (action, index, list, position) in steps {
            for client in &all {
                let waker = Waker::from(Arc::new(Recorder(client.id, Arc::clone(&woken))));
                while client.poll_woken(&mut Context::from_waker(&waker)).is_ready() {}
            }
            let client = &all[index];
            let wait = Wait::BLOCKING[list];
            let mut expected = Vec::new();
            // Distinct positions make the order unique.
            let position = 8 * position + client.id;
            match action {
                0 => {
                    clients.waits.add(wait, client, position);
                    model[list].insert(client.id, position);
                }
                1 => {
                    clients.waits.remove(wait, client);
                    model[list].remove(&client.id);
                }
                2 => {
                    clients.waits.remove_everywhere(client);
                    model.iter_mut().for_each(|list| list.retain(|id, _| *id != client.id));
                }
                3 => {
                    clients.waits.wake_up_to(wait, position);
                    expected.extend(model[list].extract_if(.., |_, own| *own <= position));
                    woken.lock().unwrap().sort_unstable();
                }
                _ => {
                    clients.waits.wake(wait);
                    expected.extend(std::mem::take(&mut model[list]));
                    expected.sort_by_key(|(_, position)| *position);
                }
            }
            let expected: Vec<u64> = expected.into_iter().map(|(id, _)| id).collect();
            prop_assert_eq!(std::mem::take(&mut *woken.lock().unwrap()), expected);
            prop_assert_eq!(clients.blocked_count(), model.iter().map(BTreeMap::len).sum::<usize>());
            for client in &all {
                prop_assert_eq!(client.is_blocked(), model.iter().any(|list| list.contains_key(&client.id)));
            }
        }
    }
}

#[test]
fn a_retried_command_keeps_its_place_also_in_another_list() {
    let mut clients = Clients::new(1000);
    let [first, second] = [(); 2].map(|()| clients.add(address(), Instant::now()));
    clients.wait_in_order(Wait::Pause, &second, false);
    clients.wait_in_order(Wait::LogSpace, &first, false);
    clients.waits.remove(Wait::Pause, &second);
    clients.wait_in_order(Wait::LogSpace, &second, true);
    assert!(second.ticket.get() < first.ticket.get());
    clients.remove(&first);
    clients.remove(&second);
    assert_eq!(clients.blocked_count(), 0);
}

#[test]
fn disconnected_clients_are_not_listed() {
    let mut clients = Clients::new(1000);
    let [first, second] = [(); 2].map(|()| clients.add(address(), Instant::now()));
    let listed = |only| clients.active(only).map(|client| client.id).collect::<Vec<_>>();
    assert_eq!(listed(None), [first.id, second.id]);
    assert_eq!(listed(Some(second.id)), [second.id]);
    assert!(listed(Some(99)).is_empty());
    first.disconnect(DropReason::Killed);
    assert_eq!(listed(None), [second.id]);
    assert!(listed(Some(first.id)).is_empty());
}

#[test]
fn size_index_agrees_with_a_linear_search() {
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
        let before = bytes_of(&all[index]);
        clients.set_buffers(&all[index], input, output);
        let sum: usize = all.iter().map(|client| bytes_of(client)).sum();
        assert_eq!(clients.buffers_bytes(), sum);
        let retained = all.iter().filter(|client| client.dropped().is_none());
        let (retained, largest) = retained.fold((0, 0), |(sum, largest), client| {
            (sum + bytes_of(client), largest.max(bytes_of(client)))
        });
        assert!(retained <= LIMIT || input + output <= before);
        // Replace the evicted clients. Each was at least as large as every remaining client.
        for client in &mut all {
            if client.dropped() == Some(DropReason::BuffersTotal) {
                assert!(bytes_of(client) >= largest);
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
            clients.retained_bytes,
            clients.by_size.len()
        ),
        (0, 0, 0)
    );
}

#[test]
fn an_already_disconnected_client_keeps_its_reason_and_frees_memory() {
    let mut clients = Clients::new(1000);
    let [first, second] = [(); 2].map(|()| clients.add(address(), Instant::now()));
    clients.set_buffers(&first, 900, 0);
    first.disconnect(DropReason::Stuck);
    clients.set_buffers(&second, 800, 0);
    assert_eq!(
        (first.dropped(), second.dropped()),
        (Some(DropReason::Stuck), None)
    );
    // Its buffers can still grow before its task sees the mark.
    clients.set_buffers(&first, 2000, 0);
    assert_eq!((clients.buffers_bytes(), second.dropped()), (2800, None));
}

#[test]
fn timeouts_fire_only_after_their_limit() {
    let mut clients = Clients::new(1000);
    let start = Instant::now();
    let [stuck, partial, idle, with_output] = [(); 4].map(|()| clients.add(address(), start));
    stuck.note_stuck(true);
    partial.note_partial(true);
    with_output.note_output(true);
    let timeout = Duration::from_secs(3600);
    clients.sweep(start + STUCK_AFTER - Duration::from_secs(1), timeout);
    assert!(
        [&stuck, &partial, &idle, &with_output]
            .iter()
            .all(|client| client.dropped().is_none())
    );
    clients.sweep(start + PARTIAL_AFTER + Duration::from_secs(5), timeout);
    assert_eq!(stuck.dropped(), Some(DropReason::Stuck));
    assert_eq!(partial.dropped(), Some(DropReason::Partial));
    clients.sweep(start + Duration::from_secs(9000), Duration::ZERO);
    assert_eq!(idle.dropped(), None);
    clients.sweep(start + Duration::from_secs(3601), timeout);
    assert_eq!(
        (idle.dropped(), with_output.dropped()),
        (Some(DropReason::Idle), None)
    );
}

fn waiting_for_barrier(clients: &Clients) -> usize {
    clients.waits.count(Wait::Barrier)
}

#[test]
fn barrier_wakes_only_released_clients() {
    let mut clients = Clients::new(1000);
    let [first, second] = [(); 2].map(|()| clients.add(address(), Instant::now()));
    clients.wait_for_barrier(&first, Lsn::new(10));
    clients.wait_for_barrier(&second, Lsn::new(20));
    clients.wait_for_barrier(&second, Lsn::new(21));
    assert_eq!(waiting_for_barrier(&clients), 2);
    assert!(
        clients.half_waits_for_barrier(),
        "the barrier has released no client yet"
    );
    clients.barrier_moved(Lsn::new(20));
    assert_eq!(waiting_for_barrier(&clients), 1);
    clients.barrier_moved(Lsn::new(21));
    assert_eq!(waiting_for_barrier(&clients), 0);
    for client in [&first, &second] {
        clients.wait_for_barrier(client, Lsn::new(30));
    }
    clients.barrier_moved(Lsn::new(30));
    assert!(!clients.half_waits_for_barrier());
    clients.wait_for_barrier(&first, Lsn::new(40));
    assert!(clients.half_waits_for_barrier());
}

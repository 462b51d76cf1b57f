//! Limits for subscribers that do not read or that have too many subscriptions.

use std::time::{Duration, Instant};

use idem_protocol::resp::value::Value;
use idem_testsuite::process::{Client, ClientError};
use idem_testsuite::testdir::TestDir;
use idem_testsuite::wait::{assert_fast, wait_until};

use super::support::{bulk, message, options, start, subscriber};

/// The publisher never blocks, and a second subscriber that reads receives every message.
#[test]
fn a_subscriber_that_does_not_read_is_dropped() {
    let dir = TestDir::new("pubsub-slow", 1);
    let options = options().option("client-output-buffer-limit", "4mb");
    let server = start(&dir, &options);
    let mut slow = subscriber(&server, "2", "news");
    let mut reader = subscriber(&server, "3", "news");
    let mut publisher = server.client();
    let text = "x".repeat(100_000);
    let begin = Instant::now();
    let mut published = 0;
    // The kernel buffers a few megabytes for a client that does not read.
    let receivers = loop {
        assert!(
            published < 1000,
            "the slow subscriber is still connected after 100 MB"
        );
        let sent = Instant::now();
        let Ok(Value::Int(receivers)) = publisher.call(&[b"PUBLISH", b"news", text.as_bytes()]) else {
            panic!("PUBLISH answers a number");
        };
        assert_fast("PUBLISH", sent.elapsed(), Duration::from_secs(5));
        published += 1;
        assert_eq!(reader.receive().unwrap(), Value::Push(message("news", &text)));
        if receivers < 2 {
            break receivers;
        }
    };
    assert_eq!(receivers, 1, "the reading subscriber is still connected");
    assert!(
        published > 40,
        "dropped below the limit, after {published} messages"
    );
    println!("dropped after {published} messages, {:?}", begin.elapsed());
    assert_eq!(publisher.info("client_output_buffer_limit_disconnections"), 1);
    wait_until("the buffer of the dropped subscriber is freed", || {
        publisher.info("client_buffers_bytes") < 4 << 20
    });
    // The dropped subscriber reads the data that the kernel buffered, then sees the connection close.
    let end = loop {
        if let Err(error) = slow.receive() {
            break error;
        }
    };
    assert!(matches!(end, ClientError::Closed), "{end:?}");
}

#[test]
fn slow_subscribers_stay_within_client_buffers_total() {
    const LIMIT: u64 = 16 << 20;
    let dir = TestDir::new("pubsub-crowd", 1);
    let options = options().option("client-buffers-total", "16mb");
    let server = start(&dir, &options);
    let subscribers: Vec<Client> = (0..100).map(|_| subscriber(&server, "2", "news")).collect();
    let (mut publisher, mut observer) = (server.client(), server.client());
    let text = "x".repeat(1 << 20);
    // The query buffer of the publisher can be as large as the queue of a subscriber.
    publisher.ask("CLIENT NO-EVICT ON");
    let mut receivers_min = 100;
    for _ in 0..20 {
        let Ok(Value::Int(receivers)) = publisher.call(&[b"PUBLISH", b"news", text.as_bytes()]) else {
            panic!("PUBLISH answers a number");
        };
        receivers_min = receivers.min(receivers_min);
        let held = observer.info("client_buffers_bytes");
        assert!(held <= LIMIT + (4 << 20), "{held} bytes are held");
    }
    assert!(receivers_min < 100, "no subscriber was dropped");
    drop(subscribers);
}

/// The channel names of a connection have a size limit and count as client buffers.
#[test]
fn names_are_bounded_and_counted() {
    let dir = TestDir::new("pubsub-names", 1);
    let server = start(&dir, &options());
    let (mut client, mut observer) = (server.client(), server.client());
    let name = |letter: &str| letter.repeat(12 << 20).into_bytes();
    let before = observer.info("client_buffers_bytes");
    client.call(&[b"SUBSCRIBE", &name("a")]).unwrap();
    client.call(&[b"SUBSCRIBE", b"short"]).unwrap();
    let held = observer.info("client_buffers_bytes") - before;
    assert!((12 << 20..14 << 20).contains(&held), "{held}");
    let refused = client.call(&[b"SUBSCRIBE", b"other", &name("b")]).unwrap();
    let expected = "ERR the subscriptions of this connection would take more than 16777216 bytes";
    assert_eq!(refused.as_error(), Some(expected));
    assert_eq!(
        observer.ask("PUBSUB CHANNELS s*"),
        Value::Array(vec![bulk("short")])
    );
    assert_eq!(observer.info("pubsub_channels"), 2);
    // A rejected SUBSCRIBE adds no subscription.
    let many: Vec<&[u8]> = [b"SUBSCRIBE".as_slice()]
        .into_iter()
        .chain(std::iter::repeat_n(b"x".as_slice(), 16_385))
        .collect();
    assert_eq!(
        client.call(&many).unwrap().as_error(),
        Some("ERR more than 16384 names in one call, send several")
    );
    assert_eq!(observer.info("pubsub_channels"), 2);
    client.ask("UNSUBSCRIBE short");
    client.ask("RESET");
    wait_until("the channel names are freed", || {
        observer.info("client_buffers_bytes") <= before + (1 << 20)
    });
}

/// `timeout` does not close subscribers.
#[test]
fn a_subscriber_is_not_idle() {
    let dir = TestDir::new("pubsub-idle", 1);
    let server = start(&dir, &options().option("timeout", "1"));
    let mut client = subscriber(&server, "2", "news");
    let mut idle = server.client();
    idle.ask("PING");
    assert!(matches!(idle.receive(), Err(ClientError::Closed)));
    assert_eq!(server.client().ask("PUBLISH news late"), Value::Int(1));
    assert_eq!(client.receive().unwrap(), Value::Array(message("news", "late")));
}

//! Helpers for the Pub/Sub tests.

use idem_protocol::resp::value::Value;
use idem_testsuite::process::{Client, Idemd, IdemdOptions};
use idem_testsuite::testdir::TestDir;

/// Disables syncs for speed.
pub(crate) fn options() -> IdemdOptions {
    IdemdOptions::default().option("appendfsync", "everysec")
}

pub(crate) fn start(dir: &TestDir, options: &IdemdOptions) -> Idemd {
    Idemd::start(&dir.data(), options)
}

pub(crate) fn bulk(text: &str) -> Value {
    Value::Bulk(text.as_bytes().to_vec())
}

pub(crate) fn message(channel: &str, text: &str) -> Vec<Value> {
    vec![bulk("message"), bulk(channel), bulk(text)]
}

/// A client that is subscribed to a channel.
pub(crate) fn subscriber(server: &Idemd, protocol: &str, channel: &str) -> Client {
    let mut client = server.client();
    client.ask(&format!("HELLO {protocol}"));
    client.ask(&format!("SUBSCRIBE {channel}"));
    client
}

//! Python and Node libraries. Each script runs with the library's default protocol and with RESP2.

use idem_testsuite::clients::{Library, Protocol, ServerKind};
use idem_testsuite::env::is_long;

use super::support::{idemd, redis};

/// The steps that Redis supports. `reconnect` is excluded because this `redis-server` runs without persistence.
const REDIS_STEPS: [&str; 5] = ["connect", "pipeline", "multi", "watch", "pubsub"];
const ALL_STEPS: [&str; 7] = [
    "connect",
    "pipeline",
    "multi",
    "watch",
    "pubsub",
    "idem",
    "reconnect",
];
const PROTOCOLS: [Protocol; 2] = [Protocol::Default, Protocol::Resp2];

fn check(test: &str, library: Library) {
    let mut server = idemd(test);
    for protocol in PROTOCOLS {
        let address = server.address;
        library
            .run(protocol, ServerKind::Idemd, address, &ALL_STEPS, || {
                server.kill_and_start()
            })
            .unwrap_or_else(|error| panic!("{error}"));
    }
}

#[test]
#[ignore = "needs testsuite/clients/install"]
fn redis_py() {
    check("redis_py", Library::RedisPy);
}

#[test]
#[ignore = "needs testsuite/clients/install"]
fn redis_py_long_pipelines() {
    let test = "redis_py_long_pipelines";
    let server = idemd(test);
    let steps = &["long_writes", "long_replays"][..if is_long() { 2 } else { 1 }];
    Library::RedisPy
        .run(Protocol::Default, ServerKind::Idemd, server.address, steps, || {})
        .unwrap_or_else(|error| panic!("{error}"));
    // The library's retries could hide a dropped connection.
    assert!(!server.logs().contains("client dropped"));
}

#[test]
#[ignore = "needs testsuite/clients/install"]
fn ioredis() {
    check("ioredis", Library::Ioredis);
}

#[test]
#[ignore = "needs testsuite/clients/install"]
fn node_redis() {
    check("node_redis", Library::NodeRedis);
}

#[test]
#[ignore = "needs Redis"]
fn the_scripts_pass_against_redis_itself() {
    let test = "the_scripts_pass_against_redis_itself";
    let (_dir, redis) = redis(test);
    for library in Library::ALL {
        for protocol in PROTOCOLS {
            library
                .run(protocol, ServerKind::Redis, redis.address(), &REDIS_STEPS, || {
                    unreachable!("these steps do not restart the server")
                })
                .unwrap_or_else(|error| panic!("{error}"));
        }
    }
}

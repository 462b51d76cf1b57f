//! `redis-benchmark` runs without errors: its built-in tests, with and without pipelining, and custom commands. The
//! measured rates are ignored.

use std::net::SocketAddr;
use std::process::Command;

use idem_testsuite::env::quick_or_long;
use idem_testsuite::process::program::{self, Output};
use idem_testsuite::require;

use super::support::{idemd, redis};

const PROGRAM: &str = "redis-benchmark";
/// The built-in tests that idemd supports. Without `-t`, the program also uses lists, sets and sorted sets, and stops
/// at the first error.
const TESTS: &str = "ping,set,get,incr,hset";
const NAMES: [&str; 6] = ["PING_INLINE", "PING_MBULK", "SET", "GET", "INCR", "HSET"];

#[test]
#[ignore = "needs Redis"]
fn redis_benchmark() {
    require::program(PROGRAM);
    let server = idemd("redis-benchmark");
    check_redis_features(server.address);
    // `__rand_int__` spreads the calls over many keys. Without it, all calls use one key.
    for args in [
        "-n 5000 -r 100000 -P 16 IDEM job:__rand_int__ BEGIN fp owner 60000",
        "-n 5000 IDEM job:1 BEGIN fp owner 60000",
        "-n 5000 -r 1000 ONCE once:__rand_int__ 60000",
        "-n 5000 -r 10 LIMIT limit:__rand_int__ 100 60000",
    ] {
        run(server.address, args);
    }
    assert_eq!(server.client().ask("GET nothing").as_error(), None);
}

#[test]
#[ignore = "needs Redis"]
fn redis_benchmark_against_redis_itself() {
    let test = "redis_benchmark_against_redis_itself";
    let (_dir, redis) = redis(test);
    check_redis_features(redis.address());
}

fn check_redis_features(address: SocketAddr) {
    let requests = quick_or_long(400, 2000);
    // `-r` is also the number of fields in the hash, which must stay small.
    for flags in ["", "-P 16 -r 50", "-3 -c 5", "-d 2000 -k 0 -c 5"] {
        let output = run(address, &format!("-t {TESTS} -n {requests} --csv {flags}"));
        let names: Vec<&str> = output
            .stdout
            .lines()
            .skip(1)
            .filter_map(|line| line.split('"').nth(1))
            .collect();
        assert_eq!(names, NAMES, "{flags}: {output:?}");
    }
}

/// Fails on any warning. For example, the program warns when CONFIG GET does not return `save` and `appendonly`.
fn run(address: SocketAddr, args: &str) -> Output {
    let mut command = Command::new(PROGRAM);
    command.args(["-h", &address.ip().to_string(), "-p", &address.port().to_string()]);
    let output = program::run(command.args(args.split_ascii_whitespace()), b"");
    let warnings = output
        .stderr
        .lines()
        // `-k 0` always prints this warning.
        .filter(|line| !line.starts_with("WARNING: Keepalive disabled"))
        .count();
    let is_clean = output.code == Some(0) && warnings == 0 && !output.stdout.contains("WARN");
    assert!(is_clean, "{args}: {output:?}");
    output
}

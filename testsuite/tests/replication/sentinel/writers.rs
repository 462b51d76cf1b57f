//! Client libraries that find the primary through Sentinel. Each keeps one client object across the failover.

use std::io::Write;
use std::process::{ChildStdin, Stdio};
use std::sync::mpsc::Receiver;
use std::time::Instant;

use idem_testsuite::clients::Library;
use idem_testsuite::process::kill::{Process, read_lines};
use redis::sentinel::{SentinelClient, SentinelServerType};

use super::deployment::{Deployment, FAILOVER_TIMEOUT, eventually};

/// The libraries, in the order of [`Writers::set`]'s result.
pub(super) const NAMES: [&str; 4] = ["redis-py", "ioredis", "node-redis", "redis-rs"];

pub(super) struct Writers(Vec<Writer>);

enum Writer {
    Script {
        stdin: ChildStdin,
        lines: Receiver<String>,
        _process: Process,
    },
    RedisRs(Box<SentinelClient>),
}

impl Writers {
    pub(super) fn start(deployment: &Deployment) -> Writers {
        let ports: Vec<u16> = deployment
            .sentinels
            .iter()
            .map(|sentinel| sentinel.port)
            .collect();
        let mut writers = Vec::from([Library::RedisPy, Library::Ioredis, Library::NodeRedis].map(
            |library| {
                let log = std::fs::File::create(deployment.dir.path().join(format!("{library:?}.log")))
                    .expect("the test directory is writable");
                let mut command = library.sentinel_writer(&ports);
                command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
                let mut child = command.spawn().expect("the program starts");
                Writer::Script {
                    stdin: child.stdin.take().expect("the stream is a pipe"),
                    lines: read_lines(child.stdout.take().expect("the stream is a pipe")),
                    _process: Process::new(child),
                }
            },
        ));
        let urls = ports
            .iter()
            .map(|port| format!("redis://127.0.0.1:{port}"))
            .collect();
        let client = SentinelClient::build(urls, String::from("idem"), None, SentinelServerType::Master);
        writers.push(Writer::RedisRs(Box::new(client.expect("the URLs are valid"))));
        Writers(writers)
    }

    /// Sets the key `PREFIX:NAME` with all libraries at once. Returns the time at which each write was acknowledged.
    pub(super) fn set(&mut self, prefix: &str) -> Vec<Instant> {
        std::thread::scope(|scope| {
            let threads: Vec<_> = (self.0.iter_mut().zip(NAMES))
                .map(|(writer, name)| scope.spawn(move || writer.set(&format!("{prefix}:{name}"))))
                .collect();
            threads
                .into_iter()
                .map(|thread| thread.join().expect("the library writes"))
                .collect()
        })
    }
}

impl Writer {
    fn set(&mut self, key: &str) -> Instant {
        match self {
            Writer::Script { stdin, lines, .. } => {
                writeln!(stdin, "{key}").expect("the script runs");
                assert_eq!(lines.recv_timeout(FAILOVER_TIMEOUT).as_deref(), Ok(key));
            }
            // redis-rs does not reconnect. It asks the Sentinels for each new connection.
            Writer::RedisRs(client) => eventually("redis-rs writes", || {
                client
                    .get_connection()
                    .and_then(|mut connection| redis::cmd("SET").arg(key).arg(1).exec(&mut connection))
                    .is_ok()
            }),
        }
        Instant::now()
    }
}

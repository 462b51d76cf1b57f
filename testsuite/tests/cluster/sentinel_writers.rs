//! Client libraries that use the nodes as their Sentinels. Each keeps one client object across the failover.
//!
//! This module is not in the harness, because `redis` is a dev-dependency.

use std::io::Write;
use std::path::Path;
use std::process::{ChildStdin, Stdio};
use std::sync::LazyLock;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use idem_testsuite::clients::{Library, Settings};
use idem_testsuite::process::kill::{Process, read_lines};
use redis::AsyncConnectionConfig;
use redis::sentinel::{SentinelClient, SentinelServerType};
use tokio::runtime::{Builder, Runtime};

/// On a busy machine, a library may run into several of its own timeouts before it finds the new primary.
const WRITE_TIMEOUT: Duration = Duration::from_secs(90);

/// Drives the connections that redis-rs keeps to the Sentinels.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime starts")
});

/// The libraries, in the order of [`Writers::set`]'s result.
pub(super) const NAMES: [&str; 4] = ["redis-py", "ioredis", "node-redis", "redis-rs"];

pub(super) struct Writers(Vec<Writer>);

enum Writer {
    Script {
        stdin: ChildStdin,
        lines: Receiver<String>,
        _process: Process,
    },
    RedisRs(Box<SentinelClient>, Settings),
}

impl Writers {
    /// Connects to the nodes on these local ports. The scripts log their errors into `dir`.
    pub(super) fn start(ports: &[u16], settings: Settings, dir: &Path) -> Writers {
        let mut writers = Vec::from([Library::RedisPy, Library::Ioredis, Library::NodeRedis].map(
            |library| {
                let log = std::fs::File::create(dir.join(format!("{library:?}-{settings:?}.log")))
                    .expect("the test directory is writable");
                let mut command = library.sentinel_writer(settings, ports);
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
        writers.push(Writer::RedisRs(
            Box::new(client.expect("the URLs are valid")),
            settings,
        ));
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
                assert_eq!(lines.recv_timeout(WRITE_TIMEOUT).as_deref(), Ok(key));
            }
            Writer::RedisRs(client, settings) => {
                let deadline = Instant::now() + WRITE_TIMEOUT;
                while let Err(error) = set_with_redis_rs(client, *settings, key) {
                    assert!(Instant::now() < deadline, "redis-rs cannot set {key}: {error}");
                    std::thread::sleep(Duration::from_millis(50));
                }
            }
        }
        Instant::now()
    }
}

/// redis-rs does not reconnect. It asks the Sentinels for each new connection. Only its async lookup has timeouts.
fn set_with_redis_rs(client: &mut SentinelClient, settings: Settings, key: &str) -> redis::RedisResult<()> {
    let command = redis::Cmd::set(key, 1);
    if settings == Settings::Default {
        return command.exec(&mut client.get_connection()?);
    }
    RUNTIME.block_on(async {
        let config = AsyncConnectionConfig::new().set_response_timeout(Some(Duration::from_secs(3)));
        command
            .exec_async(&mut client.get_async_connection_with_config(&config).await?)
            .await
    })
}

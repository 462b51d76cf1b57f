//! Redis 8.4 or newer, which does the work of BEGIN and COMPLETE with one SET each. It syncs each write.
//!
//! A record is one string: a letter for its state, the fingerprint, and then the owner or the result. It has no hold, and
//! it keeps the deadline of the BEGIN. The client compares the fingerprints. All of that favours Redis.
//!
//! # Replicas
//!
//! Each write is followed by `WAIT 1 0` in the same send. A replica with `appendfsync always` syncs before it sends
//! anything, so its acknowledgement implies a sync. `WAITAOF 1 1 0` is the documented way to wait for that sync, but the
//! replica computes its synced offset for the acknowledgement before the sync. In Redis 8.8, a lone writer therefore
//! waits a whole second for the replica's next periodic acknowledgement.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use idem_harness::nodes::reserve_port;
use idem_harness::process::{Client, Redis};
use idem_harness::testdir::TestDir;
use idem_harness::wait::{TIMEOUT, wait_until};
use idem_transport::{Stream, Tls};

use super::connection::{PASSWORD, USER};
use super::deployment::{Deployment, Protocol, Status};
use super::reply::Reply;
use super::resp::{self, Info, push_array, push_bulk};
use super::variant::Variant;
use crate::operation::{DUPLICATE_OWNER, Operation, Step};
use crate::plan::Plan;

const SETTINGS: [[&str; 2]; 4] = [
    ["--appendonly", "yes"],
    ["--appendfsync", "always"],
    // By default, Redis would also write all data to an RDB snapshot every minute, which the AOF makes unnecessary.
    ["--save", ""],
    // A new replica would otherwise wait five seconds for its copy.
    ["--repl-diskless-sync-delay", "0"],
];

const PENDING: &[u8] = b"P";
const COMPLETED: &[u8] = b"C";

pub(super) struct RedisDeployment {
    replicas: Vec<Server>,
    primary: Server,
    /// The TLS port, and the generator's certificates.
    tls: Option<(SocketAddr, Tls)>,
    retention_ms: String,
    _files: TestDir,
}

struct Server {
    redis: Redis,
    needs_login: bool,
    dir: TestDir,
}

impl RedisDeployment {
    pub(super) fn start(
        plan: &Plan,
        replicas: usize,
        variant: Variant,
        retention: Duration,
    ) -> RedisDeployment {
        let files = plan.directory("files");
        let (environment, identity) = (variant.environment(files.path()), variant.identity(files.path()));
        let (_reservation, tls_address) = reserve_port();
        let mut primary = Server::start(plan, |command| {
            command.envs(environment.clone());
            if variant == Variant::NoSnapshots {
                command.args(["--auto-aof-rewrite-percentage", "0"]);
            }
            if let Some(identity) = &identity {
                command.args(identity.flags());
                command.args([
                    "--tls-auth-clients",
                    "no",
                    "--tls-port",
                    &tls_address.port().to_string(),
                ]);
            }
        });
        if identity.is_some() {
            // The harness needs the default user to see that Redis has started.
            let mut client = primary.client();
            client.ask(&format!("ACL SETUSER {}", resp::user_rule()));
            client.ask("ACL SETUSER default off");
            primary.needs_login = true;
        }
        let replicas = Vec::from_iter((0..replicas).map(|_| primary.start_replica(plan)));
        RedisDeployment {
            replicas,
            primary,
            tls: identity.map(|identity| (tls_address, identity.tls())),
            retention_ms: retention.as_millis().to_string(),
            _files: files,
        }
    }

    /// Makes a write wait for one replica. The reply of WAIT counts the replicas that have the write by then.
    fn replicated(&self, reply: &[u8], out: &mut Vec<u8>) -> Reply {
        if self.replicas.is_empty() {
            return Reply::exactly(reply.to_vec());
        }
        push_array(out, &[b"WAIT", b"1", b"0"]);
        Reply::either([reply, b":1\r\n"].concat(), [reply, b":2\r\n"].concat())
    }
}

impl Protocol for RedisDeployment {
    fn connect(&self, _shard: usize) -> Stream {
        match &self.tls {
            Some((address, tls)) => resp::connect(*address, Some(tls)),
            None => resp::connect(self.primary.redis.address, None),
        }
    }

    fn request(&self, step: Step, operation: &Operation, out: &mut Vec<u8>) -> Reply {
        let Operation {
            key,
            fingerprint,
            owner,
            ..
        } = operation;
        let mut begin = |owner: &[u8]| {
            let pending = [PENDING, fingerprint, owner].concat();
            push_array(
                out,
                &[
                    b"SET",
                    key,
                    &pending,
                    b"NX",
                    b"GET",
                    b"PX",
                    self.retention_ms.as_bytes(),
                ],
            );
        };
        let record = |pieces: &[&[u8]]| {
            let mut reply = Vec::new();
            push_bulk(&mut reply, pieces);
            Reply::exactly(reply)
        };
        match step {
            Step::Begin => {
                begin(owner);
                self.replicated(b"$-1\r\n", out)
            }
            Step::Duplicate => {
                begin(DUPLICATE_OWNER);
                record(&[PENDING, fingerprint, owner])
            }
            Step::Complete => {
                let pending = [PENDING, fingerprint, owner].concat();
                let completed = [COMPLETED, fingerprint, &operation.result()].concat();
                push_array(out, &[b"SET", key, &completed, b"IFEQ", &pending, b"KEEPTTL"]);
                self.replicated(b"+OK\r\n", out)
            }
            Step::Replay => {
                begin(DUPLICATE_OWNER);
                record(&[COMPLETED, fingerprint, &operation.result()])
            }
        }
    }
}

impl Deployment for RedisDeployment {
    fn pids(&self) -> Vec<u32> {
        vec![self.primary.redis.process.pid()]
    }

    fn directories(&self) -> Vec<PathBuf> {
        vec![self.primary.dir.path().to_owned()]
    }

    fn status(&self) -> Status {
        let mut client = self.primary.client();
        let info = Info::of(&mut client);
        let records = client
            .ask("DBSIZE")
            .as_int()
            .and_then(|count| count.try_into().ok());
        Status {
            records: records.expect("DBSIZE replies with a count"),
            snapshots: info.number("aof_rewrites"),
            is_snapshot_running: info.number("aof_rewrite_in_progress") > 0,
            ..Status::default()
        }
    }

    fn has(&self, operation: &Operation) -> bool {
        resp::exists(&mut self.primary.client(), operation)
    }

    /// A replica does not sync while it reloads all data, so each must have had only its first copy.
    fn check_replicas(&self) -> Option<String> {
        let (info, count) = (Info::of(&mut self.primary.client()), self.replicas.len() as u64);
        assert_eq!(info.number("connected_slaves"), count, "Redis has lost a replica");
        let copies = info.number("sync_full");
        (copies > count)
            .then(|| format!("**A replica fell behind and reloaded all data.** Full copies: {copies}."))
    }
}

impl Server {
    fn start(plan: &Plan, configure: impl Fn(&mut Command)) -> Server {
        let dir = plan.directory("redis");
        let command = || {
            let mut command = Command::new("redis-server");
            configure(command.args(SETTINGS.as_flattened()));
            command
        };
        Server {
            redis: Redis::start(dir.path(), command).unwrap_or_else(|reason| panic!("{reason}")),
            needs_login: false,
            dir,
        }
    }

    /// Returns when the replica has its copy of the data, and appends to its own AOF.
    fn start_replica(&self, plan: &Plan) -> Server {
        let mut client = self.client();
        let replicas = client.info("connected_slaves") + 1;
        let replica = Server::start(plan, |command| {
            command.args(["--replicaof", "127.0.0.1", &self.redis.address.port().to_string()]);
        });
        wait_until("the replica of Redis syncs its writes", || {
            // WAITAOF waits for the connection's last write. Each attempt also makes the replica report its offset.
            client.ask("SET probe 1 PX 1");
            let reply = client.ask(&format!("WAITAOF 1 {replicas} 20"));
            let synced = reply.as_items().and_then(|counts| counts.get(1)?.as_int());
            synced == replicas.try_into().ok()
        });
        replica
    }

    fn client(&self) -> Client {
        self.try_client().expect("Redis listens")
    }

    fn try_client(&self) -> Option<Client> {
        let mut client = Client::connect(self.redis.address).ok()?;
        if self.needs_login {
            client.call(&["AUTH", USER, PASSWORD].map(str::as_bytes)).ok()?;
        }
        Some(client)
    }
}

impl Drop for Server {
    /// After SIGKILL, the fork of a rewrite would keep running, and slow down the next set-up.
    fn drop(&mut self) {
        if let Some(mut client) = self.try_client()
            && client.send(&[b"SHUTDOWN", b"NOSAVE", b"NOW", b"FORCE"]).is_ok()
        {
            self.redis.process.wait_exit(TIMEOUT);
        }
    }
}

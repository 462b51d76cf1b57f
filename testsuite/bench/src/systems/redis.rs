//! Redis with two Lua scripts that do the work of BEGIN and COMPLETE. It syncs each write.
//!
//! A record is an 11-byte header, the fingerprint, the owner and the result. The scripts store no hold and check no
//! limits, which favours Redis.

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use idem_harness::process::client::encode_command;
use idem_harness::process::{Client, Probe, Redis};
use idem_harness::testdir::TestDir;
use idem_harness::wait::TIMEOUT;

use super::deployment::{Deployment, Exchange};
use super::resp::expected_reply;
use crate::markdown::megabytes;
use crate::memory;
use crate::operation::{DUPLICATE_OWNER, Operation, Step, TTL_MS};
use crate::plan::Plan;

/// By default, Redis would also write all data to an RDB snapshot every minute, which the AOF makes unnecessary.
const FLAGS: [&str; 6] = ["--appendonly", "yes", "--appendfsync", "always", "--save", ""];

/// `KEYS[1]`, fingerprint, owner, ttl in milliseconds.
const BEGIN: &str = r"
local v = redis.call('GET', KEYS[1])
if not v then
  redis.call('SET', KEYS[1], 'IDM\1\0' .. string.char(#ARGV[1], #ARGV[2]) .. '\0\0\0\0' .. ARGV[1] .. ARGV[2], 'PX', ARGV[3])
  return {'acquired'}
end
if string.sub(v, 1, 4) ~= 'IDM\1' then return redis.error_reply('WRONGTYPE not an IDEM record') end
local state, f, o = string.byte(v, 5, 7)
if string.sub(v, 12, 11 + f) ~= ARGV[1] then return {'conflict'} end
if state == 0 then return {'pending'} end
return {'completed', string.sub(v, 12 + f + o)}
";

/// `KEYS[1]`, fingerprint, owner, result. `KEEPTTL` keeps the deadline.
const COMPLETE: &str = r"
local v = redis.call('GET', KEYS[1])
if not v then return 0 end
if string.sub(v, 1, 4) ~= 'IDM\1' then return redis.error_reply('WRONGTYPE not an IDEM record') end
local state, f, o = string.byte(v, 5, 7)
if string.sub(v, 12, 11 + f) ~= ARGV[1] or string.sub(v, 12 + f, 11 + f + o) ~= ARGV[2] then return 0 end
if state == 1 then
  if string.sub(v, 12 + f + o) == ARGV[3] then return 1 end
  return 0
end
redis.call('SET', KEYS[1], 'IDM\1\1' .. string.char(f, o) .. struct.pack('<I4', #ARGV[3]) .. ARGV[1] .. ARGV[2] .. ARGV[3], 'KEEPTTL')
return 1
";

pub(super) struct Scripts {
    server: Redis,
    begin_digest: Vec<u8>,
    complete_digest: Vec<u8>,
    /// Half of the available memory, because the fork of a rewrite can need as much again.
    memory_bytes_max: u64,
    dir: TestDir,
}

impl Scripts {
    pub(super) fn start(plan: &Plan) -> Scripts {
        let dir = plan.directory("redis");
        let command = || {
            let mut command = Command::new("redis-server");
            command.args(FLAGS);
            command
        };
        let server = Redis::start(dir.path(), command).unwrap_or_else(|reason| panic!("{reason}"));
        let mut client = Client::connect(server.address).expect("Redis listens");
        let mut load = |script: &str| {
            let reply = client.call(&[b"SCRIPT", b"LOAD", script.as_bytes()]);
            let reply = reply.expect("Redis replies");
            reply.as_bytes().expect("the script compiles").to_vec()
        };
        Scripts {
            server,
            begin_digest: load(BEGIN),
            complete_digest: load(COMPLETE),
            memory_bytes_max: memory::available_bytes() / 2,
            dir,
        }
    }
}

impl Deployment for Scripts {
    fn connect(&self) -> TcpStream {
        TcpStream::connect(self.server.address).expect("Redis listens")
    }

    fn exchange(&self, step: Step, operation: &Operation) -> Exchange {
        let (digest, owner, last): (_, &[u8], &[u8]) = match step {
            Step::Begin => (&self.begin_digest, &operation.owner, TTL_MS),
            Step::Complete => (&self.complete_digest, &operation.owner, &operation.result),
            Step::Replay => (&self.begin_digest, DUPLICATE_OWNER, TTL_MS),
        };
        let Operation { key, fingerprint, .. } = operation;
        Exchange {
            request: encode_command(&[b"EVALSHA", digest, b"1", key, fingerprint, owner, last]),
            reply: expected_reply(step, operation),
        }
    }

    fn pid(&self) -> u32 {
        self.server.process.pid()
    }

    fn directory(&self) -> &Path {
        self.dir.path()
    }

    fn watch(&self) -> Option<String> {
        (Probe::new(self.pid()).resident_bytes() > self.memory_bytes_max).then(|| {
            format!(
                "Redis had half of the available memory ({} MB), and its fork can need the other half",
                megabytes(self.memory_bytes_max)
            )
        })
    }

    fn describe(&self) -> String {
        let mut client = Client::connect(self.server.address).expect("Redis listens");
        format!(
            "Its only settings are `{}`. It keeps every result in memory. Rewrites of the AOF: {}.",
            FLAGS
                .map(|word| if word.is_empty() { "''" } else { word })
                .join(" "),
            client.info("aof_rewrites"),
        )
    }
}

impl Drop for Scripts {
    /// After SIGKILL, the fork of a rewrite would keep running, and slow down the next set-up.
    fn drop(&mut self) {
        if let Ok(mut client) = Client::connect(self.server.address)
            && client.send(&[b"SHUTDOWN", b"NOSAVE"]).is_ok()
        {
            self.server.process.wait_exit(TIMEOUT);
        }
    }
}

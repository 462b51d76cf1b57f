//! A private `redis-server` as a target, for differential tests.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::case::Scope;
use super::run::Target;
use crate::process::{Client, Redis};
use crate::require;

/// A running `redis-server` without persistence. A restart empties its databases.
#[derive(Debug)]
pub struct RedisTarget {
    dir: PathBuf,
    redis: Redis,
}

impl RedisTarget {
    /// Starts the `redis-server` from `PATH` in `dir`. Panics when it is missing or fails to start.
    pub fn start(dir: &Path) -> RedisTarget {
        require::program("redis-server");
        Self::launch(dir)
    }

    /// The major and minor version.
    pub fn version(&self) -> (u32, u32) {
        self.redis.version
    }

    /// The listening address.
    pub fn address(&self) -> SocketAddr {
        self.redis.address
    }

    fn launch(dir: &Path) -> RedisTarget {
        std::fs::create_dir_all(dir).expect("the test directory is writable");
        let command = || {
            let mut command = Command::new("redis-server");
            // Use the same value limit as idemd's default.
            command.args(["--save", "", "--appendonly", "no", "--proto-max-bulk-len", "16mb"]);
            command
        };
        RedisTarget {
            dir: dir.to_owned(),
            redis: Redis::start(dir, command).unwrap_or_else(|error| panic!("{error}")),
        }
    }
}

impl Target for RedisTarget {
    type Connection = Client;

    fn connect(&mut self) -> Client {
        Client::connect(self.redis.address)
            .unwrap_or_else(|error| panic!("cannot connect to {}: {error}", self.redis.address))
    }

    fn idle(&mut self, time: Duration) {
        std::thread::sleep(time);
    }

    fn restart(&mut self) {
        *self = Self::launch(&self.dir);
    }

    fn supports(&self, scope: &Scope) -> bool {
        match scope {
            Scope::Everywhere => true,
            Scope::OursOnly(_) => false,
            Scope::RedisFrom(first, _) => self.redis.version >= *first,
        }
    }
}

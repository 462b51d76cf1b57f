//! A store that records commands and injects faults.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use idem_client::{
    Begin, BeginOptions, Error, ErrorKind, Inspection, MemoryStore, ScanCursor, ScanPage, Store,
};
use tokio::time::Instant;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Command {
    pub(crate) name: &'static str,
    pub(crate) key: Vec<u8>,
    pub(crate) fingerprint: Vec<u8>,
    pub(crate) owner: Vec<u8>,
    pub(crate) sent: Instant,
}

/// A fault to inject into one command.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    /// The command does not run and gets this error.
    Refused(ErrorKind),
    /// The command runs, but its reply is lost.
    ReplyLost,
    /// The connection fails before the command runs. The caller sees the same error as for `ReplyLost`.
    CommandLost,
    /// The command never gets a reply.
    Hangs,
    /// The command runs, and its reply takes this long.
    Slow(Duration),
}

#[derive(Clone, Debug)]
pub(crate) struct RecordingStore {
    pub(crate) memory: MemoryStore,
    commands: Arc<Mutex<Vec<Command>>>,
    faults: Arc<Mutex<Vec<(&'static str, Fault)>>>,
    lasting_faults: Arc<Mutex<HashMap<&'static str, Fault>>>,
}

impl RecordingStore {
    pub(crate) fn new() -> RecordingStore {
        RecordingStore::over(MemoryStore::new())
    }

    pub(crate) fn over(memory: MemoryStore) -> RecordingStore {
        RecordingStore {
            memory,
            commands: Arc::default(),
            faults: Arc::default(),
            lasting_faults: Arc::default(),
        }
    }

    /// Injects `fault` into the next command with this name.
    pub(crate) fn fail_next(&self, name: &'static str, fault: Fault) {
        self.faults.lock().unwrap().push((name, fault));
    }

    /// Injects `fault` into every command with this name, until `recover`.
    pub(crate) fn fail_all(&self, name: &'static str, fault: Fault) {
        self.lasting_faults.lock().unwrap().insert(name, fault);
    }

    pub(crate) fn recover(&self) {
        self.lasting_faults.lock().unwrap().clear();
    }

    pub(crate) fn commands(&self) -> Vec<Command> {
        self.commands.lock().unwrap().clone()
    }

    /// Returns the names of the recorded commands and clears the list.
    pub(crate) fn take_names(&self) -> Vec<&'static str> {
        std::mem::take(&mut *self.commands.lock().unwrap())
            .iter()
            .map(|commands| commands.name)
            .collect()
    }

    fn record(&self, name: &'static str, key: &[u8], fingerprint: &[u8], owner: &[u8]) -> Option<Fault> {
        self.commands.lock().unwrap().push(Command {
            name,
            key: key.to_vec(),
            fingerprint: fingerprint.to_vec(),
            owner: owner.to_vec(),
            sent: Instant::now(),
        });
        if let Some(fault) = self.lasting_faults.lock().unwrap().get(name) {
            return Some(*fault);
        }
        let mut faults = self.faults.lock().unwrap();
        let at = faults.iter().position(|(of, _)| *of == name)?;
        Some(faults.remove(at).1)
    }
}

async fn reply<T>(fault: Option<Fault>, run: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let lost = || Error::new(ErrorKind::Connection, "the connection was lost", true);
    match fault {
        None => run.await,
        Some(Fault::Refused(kind)) => Err(Error::new(kind, "refused", false)),
        Some(Fault::ReplyLost) => {
            run.await?;
            Err(lost())
        }
        Some(Fault::CommandLost) => Err(lost()),
        Some(Fault::Slow(delay)) => {
            let reply = run.await;
            tokio::time::sleep(delay).await;
            reply
        }
        Some(Fault::Hangs) => std::future::pending().await,
    }
}

impl Store for RecordingStore {
    async fn begin(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
        ttl: Duration,
        options: BeginOptions,
    ) -> Result<Begin, Error> {
        let fault = self.record("begin", key, fingerprint, owner);
        reply(fault, self.memory.begin(key, fingerprint, owner, ttl, options)).await
    }

    async fn complete(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
        result: &[u8],
    ) -> Result<bool, Error> {
        let fault = self.record("complete", key, fingerprint, owner);
        reply(fault, self.memory.complete(key, fingerprint, owner, result)).await
    }

    async fn extend(
        &self,
        key: &[u8],
        fingerprint: &[u8],
        owner: &[u8],
        hold: Duration,
    ) -> Result<bool, Error> {
        let fault = self.record("extend", key, fingerprint, owner);
        reply(fault, self.memory.extend(key, fingerprint, owner, hold)).await
    }

    async fn abort(&self, key: &[u8], fingerprint: &[u8], owner: &[u8]) -> Result<bool, Error> {
        let fault = self.record("abort", key, fingerprint, owner);
        reply(fault, self.memory.abort(key, fingerprint, owner)).await
    }

    async fn inspect(&self, key: &[u8]) -> Result<Option<Inspection>, Error> {
        let fault = self.record("inspect", key, b"", b"");
        reply(fault, Store::inspect(&self.memory, key)).await
    }

    async fn scan_abandoned(
        &self,
        key_prefix: &[u8],
        name: &[u8],
        cursor: ScanCursor,
    ) -> Result<ScanPage, Error> {
        let fault = self.record("scan", key_prefix, b"", b"");
        reply(fault, self.memory.scan_abandoned(key_prefix, name, cursor)).await
    }
}

//! The server's side of the Raft thread.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Instant;

use idem_cluster::register::{NodeStatus, Register, VoterChange};
use idem_transport::Stream;
use tokio::task::LocalSet;

use crate::file::{self, RaftFile};
use crate::image::Image;
use crate::inbound::LINKS_MAX;
use crate::mailbox::Mailbox;
use crate::message::urgent_part;
use crate::node::Node;
use crate::store::{Store, WriteImage};
use crate::{Config, Done, Error, Event, FILE_NAME, Identity};

/// Verifies the Raft file in `dir` without changing it. Returns `None` if it does not exist.
pub fn read_identity(dir: &Path) -> Result<Option<Identity>, Error> {
    Ok(file::read(dir)?.map(|(image, _)| Identity {
        node: image.node,
        cluster: image.raft.map(|raft| raft.known.incarnation.cluster),
        address: image.endpoint.address,
        is_witness: image.endpoint.is_witness,
    }))
}

/// The handle to the Raft thread. Only the start blocks, and dropping the last clone, which waits for the thread to end.
#[derive(Clone)]
pub struct Consensus(Arc<Owner>);

struct Owner {
    mailbox: Arc<Mailbox>,
    thread: Option<JoinHandle<()>>,
}

impl Consensus {
    /// Opens or creates the Raft file and starts the thread. The file is durable when this returns.
    pub fn start(config: Config) -> Result<Consensus, Error> {
        Consensus::start_with(config, |file| Arc::new(move |image| file.write(image)))
    }

    /// Tests pass a `writer` that simulates a slow disk.
    pub(crate) fn start_with(
        config: Config,
        writer: impl FnOnce(RaftFile) -> WriteImage,
    ) -> Result<Consensus, Error> {
        let (stored, valid_slot) = file::read(&config.dir)?.unzip();
        let image = Image::at_start(&config, stored);
        let write = writer(RaftFile::open(&config.dir, &image, valid_slot)?);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .thread_name("raft-io")
            .build()?;
        let mailbox = Arc::new(Mailbox::default());
        let shared = mailbox.clone();
        let thread = thread::Builder::new().name("raft".to_owned()).spawn(move || {
            LocalSet::new().block_on(&runtime, run(config, image, write, shared));
            // A connect may still be running.
            runtime.shutdown_background();
        })?;
        Ok(Consensus(Arc::new(Owner {
            mailbox,
            thread: Some(thread),
        })))
    }

    /// Replaces the receiver of events. It first gets the current topology or refusal, if there is one.
    pub fn subscribe(&self, report: Box<dyn Fn(Event) + Send>) {
        self.0.mailbox.post(|orders| orders.subscriber = Some(report));
    }

    /// Takes a connection that has proven the secret. `input` begins with a whole hello of kind `Voter`.
    pub fn accept(&self, stream: Stream, input: Vec<u8>) {
        self.0.mailbox.post(|orders| {
            if orders.connections.len() < LINKS_MAX {
                orders.connections.push((stream, input));
            }
        });
    }

    /// Closes the links in both directions. The nodes open new ones at once.
    pub fn close_links(&self) {
        self.0.mailbox.post(|orders| {
            orders.connections.clear();
            orders.must_close_links = true;
        });
    }

    /// Tries [`Register::compare_and_set`]. Only a later [`Event::Topology`] shows the outcome, so the caller repeats the call.
    pub fn propose(&self, proposal: Register) {
        self.0.mailbox.post(|orders| orders.proposal = Some(proposal));
    }

    /// Sets this node's status. The thread stops sending a status that was not set again within 300 ms.
    pub fn publish(&self, status: NodeStatus) {
        let old = self.0.mailbox.status().replace((status, Instant::now()));
        if old.is_none_or(|(old, _)| urgent_part(old) != urgent_part(status)) {
            self.0.mailbox.wake.notify_one();
        }
    }

    /// Adds or removes a voter. `done` runs within 10 s.
    pub fn change_voters(&self, change: VoterChange, done: Done) {
        self.0.mailbox.post(|orders| orders.changes.push((change, done)));
    }
}

async fn run(config: Config, image: Image, write: WriteImage, mailbox: Arc<Mailbox>) {
    let store = Store::new(image, mailbox.clone());
    let failure = tokio::select! {
        error = store.write_forever(write) => format!("cannot write {}: {error}", config.dir.join(FILE_NAME).display()),
        ended = Node::new(&config, store.clone(), mailbox).run() => match ended {
            Ok(()) => return,
            Err(error) => format!("Raft has failed: {error}"),
        },
    };
    (config.on_fatal)(&failure)
}

impl fmt::Debug for Consensus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Consensus")
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.mailbox.post(|orders| orders.must_stop = true);
        // The thread must not write the file after the server has unlocked the directory.
        if let Some(raft) = self
            .thread
            .take()
            .filter(|raft| raft.thread().id() != thread::current().id())
        {
            let _ = raft.join();
        }
    }
}

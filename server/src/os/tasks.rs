//! The owner of all tasks of one run. A task that outlived its run would keep the old keyspace in memory.

use std::cell::RefCell;
use std::io;
use std::thread::JoinHandle;

use tokio::task::JoinSet;

#[derive(Default)]
pub(crate) struct Tasks {
    local: RefCell<JoinSet<()>>,
    threads: RefCell<Vec<JoinHandle<()>>>,
}

impl Tasks {
    /// Starts a task on this thread.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        let mut local = self.local.borrow_mut();
        // A finished task keeps its memory until it is joined.
        while local.try_join_next().is_some() {}
        local.spawn_local(task);
    }

    /// Starts a thread for blocking work. The work must end by itself once the tasks have ended.
    pub(crate) fn spawn_thread(&self, name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let mut threads = self.threads.borrow_mut();
        threads.retain(|thread| !thread.is_finished());
        threads.push(std::thread::Builder::new().name(name.to_owned()).spawn(work)?);
        Ok(())
    }

    /// Cancels every task and waits until it is dropped. Returns the threads, which the caller must join.
    pub(crate) async fn end(&self) -> Vec<JoinHandle<()>> {
        self.local.take().shutdown().await;
        self.threads.take()
    }
}

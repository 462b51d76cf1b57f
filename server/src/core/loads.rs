//! The tasks that read spilled records: for a waiting command, and for stragglers.

use std::rc::Rc;
use std::time::Instant;

use idem_engine::results::Load;
use idem_wal::scrub::DataFile;

use super::shared::Shared;
use crate::clients::{Client, ClientLine, Wait};
use crate::results::peers::Fetched;
use crate::results::{self, READS_PER_TURN};

/// Reads the records that the client's next command needs, and then ends its [`Wait::Load`].
pub(crate) async fn for_client(shared: Rc<Shared>, client: Rc<Client>) {
    let mut wanted = client.session.borrow_mut().loads.take_wanted().into_iter();
    // A client that is gone waits for nothing.
    while wanted.len() > 0 && client.waits_for(Wait::Load) {
        for (load, value) in read(&shared, wanted.by_ref().take(READS_PER_TURN).collect()).await {
            let core = &mut *shared.core.borrow_mut();
            if value.is_none() && core.node.is_current(&load) {
                core.state.stats.result_reads.count_error();
            }
            client.session.borrow_mut().loads.deliver(load.reference, value);
        }
    }
    shared
        .core
        .borrow_mut()
        .state
        .clients
        .end_wait(Wait::Load, &client);
}

/// Brings stragglers back into memory. An unreadable one keeps its file.
pub(super) async fn relocate(shared: Rc<Shared>, stragglers: Vec<Load>) {
    for loads in stragglers.chunks(READS_PER_TURN) {
        for (load, value) in read(&shared, loads.to_vec()).await {
            value.inspect(|value| shared.core.borrow_mut().node.unspill(&load, value));
        }
    }
    shared.core.borrow_mut().serving().backend.results.is_relocating = false;
}

/// Returns each load with its record, or with `None` if neither the disk nor another node has it.
pub(super) async fn read(shared: &Shared, loads: Vec<Load>) -> Vec<(Load, Option<Vec<u8>>)> {
    let (began, storage) = (
        Instant::now(),
        shared.core.borrow_mut().serving().backend.storage.clone(),
    );
    let mut values = results::read(storage, loads).await;
    let fetch = {
        let core = &mut *shared.core.borrow_mut();
        core.state.stats.result_reads.count(values.len(), began.elapsed());
        let mut lost = Vec::new();
        for (load, value) in &values {
            // No read keeps its file. If the entry has changed meanwhile, the file may be gone, and the read does not count.
            if let Err(error) = value
                && error.is_damage()
                && core.node.is_current(load)
            {
                let reason = format!("offset {}: {}", load.reference.offset, error.problem);
                core.serving()
                    .note_damage(DataFile::Results(load.reference.file), &reason);
                lost.push(load.clone());
            }
        }
        core.serving().fetch(lost)
    };
    let fetched = match fetch {
        Some(fetch) => fetch.await,
        None => Fetched::default(),
    };
    let core = &mut *shared.core.borrow_mut();
    for (repaired, record) in fetched.records {
        // Several commands can fetch one record at the same time.
        if core.node.is_current(&repaired) {
            core.node.unspill(&repaired, &record);
            core.state.stats.result_reads.count_repair();
        }
        if let Some((_, value)) = values.iter_mut().find(|(load, _)| *load == repaired) {
            *value = Ok(record);
        }
    }
    let checked = values.into_iter().map(|(load, value)| {
        if let Err(error) = &value
            && core.node.is_current(&load)
        {
            core.state.client_log.write(ClientLine::ResultFailed, Instant::now(), || {
                let peers = String::from_iter(fetched.failures.iter().map(|failure| format!("; {failure}")));
                tracing::error!("cannot read a stored result: {error}{peers}; its key gets IOERR. Act now: see \"A key gets IOERR\" in runbook.md");
            });
        }
        (load, value.ok())
    });
    checked.collect()
}

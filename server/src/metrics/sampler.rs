//! Carries the state of the shard to the metrics thread. A sample is always newer than its request.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};

use super::collect::collect;
use super::page::Page;
use super::readiness::{Readiness, readiness};
use crate::core::Shared;

/// The shortest time between two samples. Requests that arrive meanwhile share the next sample.
const SAMPLE_PAUSE: Duration = Duration::from_millis(20);

/// The time that the shard gets to take a sample.
const SAMPLE_WITHIN: Duration = Duration::from_secs(2);

/// Bounds the abandoned requests that pile up while the shard hangs.
const REQUESTS_MAX: usize = 64;

/// The reason why no shard accepts clients.
#[derive(Clone, Copy)]
pub(crate) enum Phase {
    Loading,
    Copying,
    Restarting,
    Stopping,
}

impl Phase {
    fn reason(self) -> &'static str {
        match self {
            Phase::Loading => "loading: the server is recovering its log",
            Phase::Copying => "copying: this replica is making its first copy",
            Phase::Restarting => "restarting: the server is loading a new copy or truncating its log",
            Phase::Stopping => "stopping: the server is shutting down",
        }
    }
}

/// The state of the shard at one instant.
pub(super) struct Sample {
    pub(super) readiness: Readiness,
    pub(super) page: Page,
}

type Request = oneshot::Sender<Arc<Sample>>;

#[derive(Clone)]
pub(super) enum Source {
    Unavailable(Phase),
    Shared(mpsc::Sender<Request>),
}

/// Starts the task that samples `shard`. It ends when the result is dropped.
pub(super) fn spawn(shared: &Rc<Shared>) -> Source {
    // A restart must free the old keyspace before it loads the new one.
    let shard = Rc::downgrade(shared);
    let (sender, mut receiver) = mpsc::channel::<Request>(REQUESTS_MAX);
    tokio::task::spawn_local(async move {
        let mut requests = Vec::new();
        while receiver.recv_many(&mut requests, REQUESTS_MAX).await > 0 {
            let Some(sample) = shared.upgrade().map(|shard| take(&shared)) else {
                return;
            };
            for request in requests.drain(..) {
                // The HTTP client may have left.
                let _ = request.send(Arc::clone(&sample));
            }
            tokio::time::sleep(SAMPLE_PAUSE).await;
        }
    });
    Source::Shared(sender)
}

fn take(shared: &Shared) -> Arc<Sample> {
    let core = shared.core.borrow();
    Arc::new(Sample {
        readiness: readiness(&core),
        page: collect(&core),
    })
}

/// Asks the shard for a sample. Without an answer, the sample has no metrics and is not ready.
pub(super) async fn request(mut sources: watch::Receiver<Source>) -> Arc<Sample> {
    let reason = loop {
        let source = sources.borrow_and_update().clone();
        let shard = match source {
            Source::Shared(shared) => shared,
            Source::Unavailable(phase) => break phase.reason(),
        };
        let ask = async {
            let (request, sample) = oneshot::channel();
            shared.send(request).await.ok()?;
            sample.await.ok()
        };
        tokio::select! {
            biased;
            Ok(()) = sources.changed() => {}
            Some(sample) = ask => return sample,
            () = tokio::time::sleep(SAMPLE_WITHIN) => break "blocked: the core loop does not answer",
        }
    };
    Arc::new(Sample {
        readiness: Err(reason),
        page: Page::default(),
    })
}

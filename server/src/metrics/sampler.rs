//! Carries the state of the core to the metrics thread. A sample is always newer than its request.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};

use super::readiness::{LOADING, Readiness, readiness};
use crate::core::{Phase, Shared, figures};
use crate::stats::Page;

/// The shortest time between two samples. Requests that arrive meanwhile share the next sample.
const SAMPLE_PAUSE: Duration = Duration::from_millis(20);

/// The time that the core gets to take a sample.
const SAMPLE_WITHIN: Duration = Duration::from_secs(2);

/// Bounds the abandoned requests that pile up while the core hangs.
const REQUESTS_MAX: usize = 64;

/// The state of the core at one instant.
pub(super) struct Sample {
    pub(super) readiness: Readiness,
    pub(super) page: Page,
}

type Request = oneshot::Sender<Arc<Sample>>;

/// The sampler of the current run, or `None` before the first one.
pub(super) type Source = Option<mpsc::Sender<Request>>;

/// Starts the task that samples a run.
pub(super) fn spawn(shared: &Rc<Shared>) -> Source {
    let (sender, mut receiver) = mpsc::channel::<Request>(REQUESTS_MAX);
    let run = Rc::clone(shared);
    shared.tasks.spawn(async move {
        let mut requests = Vec::new();
        while receiver.recv_many(&mut requests, REQUESTS_MAX).await > 0 {
            let sample = take(&run);
            for request in requests.drain(..) {
                // The HTTP client may have left.
                let _ = request.send(Arc::clone(&sample));
            }
            tokio::time::sleep(SAMPLE_PAUSE).await;
        }
    });
    Some(sender)
}

fn take(shared: &Shared) -> Arc<Sample> {
    let core = shared.core.borrow();
    Arc::new(Sample {
        readiness: readiness(&core),
        page: if core.state.phase == Phase::Serving {
            figures::metrics(&core)
        } else {
            Page::for_metrics()
        },
    })
}

/// Asks the core for a sample. Without an answer, the sample has no metrics and is not ready.
pub(super) async fn request(mut sources: watch::Receiver<Source>) -> Arc<Sample> {
    let reason = loop {
        let Some(sampler) = sources.borrow_and_update().clone() else {
            break LOADING;
        };
        let ask = async {
            let (request, sample) = oneshot::channel();
            sampler.send(request).await.ok()?;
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
        page: Page::for_metrics(),
    })
}

//! A request body that reports its progress, so that a timeout can tell a slow client from a slow backend.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use tokio::time::Instant;

/// The time of the last frame, and whether the body's reader waits for the client.
pub(crate) struct Progress(Mutex<(Instant, bool)>);

impl Progress {
    pub(crate) fn last_frame(&self) -> Instant {
        self.lock().0
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.lock().1
    }

    fn lock(&self) -> MutexGuard<'_, (Instant, bool)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) struct Upload {
    body: Incoming,
    pub(crate) progress: Arc<Progress>,
}

impl Upload {
    pub(crate) fn new(body: Incoming) -> Upload {
        Upload {
            body,
            progress: Arc::new(Progress(Mutex::new((Instant::now(), false)))),
        }
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        let mut progress = self.progress.lock();
        *progress = if frame.is_ready() {
            (Instant::now(), false)
        } else {
            (progress.0, true)
        };
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

//! Bodies that report their progress, so that a timeout can tell a slow client from a slow backend.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::Version;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use tokio::time::{Instant, Sleep, sleep};

use crate::reply::BoxError;

/// The time of the last frame, and whether the body's reader waits for its source.
pub(crate) struct Progress(Mutex<(Instant, bool)>);

impl Progress {
    pub(crate) fn new(is_waiting: bool) -> Arc<Progress> {
        Arc::new(Progress(Mutex::new((Instant::now(), is_waiting))))
    }

    pub(crate) fn last_frame(&self) -> Instant {
        self.lock().0
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.lock().1
    }

    /// Whether the reader waits, and the last frame is at least this old.
    pub(crate) fn has_waited(&self, time: Duration) -> bool {
        self.is_waiting() && self.last_frame().elapsed() >= time
    }

    /// Notes a new frame, or the start of a response.
    pub(crate) fn advance(&self) {
        *self.lock() = (Instant::now(), false);
    }

    fn lock(&self) -> MutexGuard<'_, (Instant, bool)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) struct Watched<B> {
    body: B,
    pub(crate) progress: Arc<Progress>,
    /// After an HTTP/2 reset with NO_ERROR, hyper ends a request body as if it were complete.
    needs_end_of_stream: bool,
    is_response: bool,
    stall_timeout: Option<Duration>,
    /// Runs while the reader waits for the source.
    stall: Option<Pin<Box<Sleep>>>,
}

/// Data that keeps its response's [`Progress`] alive. HTTP/2 drops a body long before a slow client has its last frame.
struct Unsent {
    data: Bytes,
    _progress: Arc<Progress>,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// The body of a client's request.
pub(crate) type Upload = Watched<Incoming>;

impl Upload {
    pub(crate) fn upload(body: Incoming, version: Version) -> Upload {
        Watched {
            body,
            progress: Progress::new(false),
            needs_end_of_stream: version == Version::HTTP_2,
            is_response: false,
            stall_timeout: None,
            stall: None,
        }
    }

    /// The body fails if the client sends nothing for `timeout`. That closes the connection to the backend, even during its response.
    pub(crate) fn failing_after_stall(mut self, timeout: Duration) -> Upload {
        self.stall_timeout = Some(timeout);
        self
    }
}

impl<B> Watched<B> {
    pub(crate) fn response(body: B, progress: Arc<Progress>) -> Watched<B> {
        progress.advance();
        Watched {
            body,
            progress,
            needs_end_of_stream: false,
            is_response: true,
            stall_timeout: None,
            stall: None,
        }
    }
}

impl<B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin> Body for Watched<B> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) else {
            self.progress.lock().1 = true;
            let Some(timeout) = self.stall_timeout else {
                return Poll::Pending;
            };
            let stall = self.stall.get_or_insert_with(|| Box::pin(sleep(timeout)));
            ready!(stall.as_mut().poll(context));
            return Poll::Ready(Some(Err("the client's request body has stalled".into())));
        };
        self.stall = None;
        self.progress.advance();
        Poll::Ready(match frame {
            None if self.needs_end_of_stream && !self.body.is_end_stream() => {
                Some(Err("the client reset its request".into()))
            }
            Some(Ok(frame)) if self.is_response => {
                let _progress = Arc::clone(&self.progress);
                Some(Ok(
                    frame.map_data(|data| Bytes::from_owner(Unsent { data, _progress }))
                ))
            }
            frame => frame.map(|frame| frame.map_err(Into::into)),
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

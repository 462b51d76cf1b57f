//! Admits requests within their [`Limits`]. Covered requests and those that pass through share no permit.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::Limits;
use crate::reply::{Body, BoxError, Problem, boxed};

pub(crate) struct Permits {
    /// The layer counts a request only after its body. HTTP/2 could otherwise leave 100 half-read bodies per connection.
    covered_shared: Arc<Semaphore>,
    passing_shared: Arc<Semaphore>,
    /// A few HTTP/2 connections can take all shared permits, but only one of these each.
    passing_reserved: Arc<Semaphore>,
}

/// The permits of one client connection, which other clients cannot take.
pub(crate) struct ConnectionPermits {
    /// One covered request needs no shared permit.
    covered: Arc<Semaphore>,
    /// One request that passes through may take a reserved permit.
    passing: Arc<Semaphore>,
    /// Taken until a covered request has the head of its response. A client that has half-closed still waits for that.
    pub(crate) awaits_response: Semaphore,
}

impl ConnectionPermits {
    pub(crate) fn new() -> ConnectionPermits {
        ConnectionPermits {
            covered: Arc::new(Semaphore::new(1)),
            passing: Arc::new(Semaphore::new(1)),
            awaits_response: Semaphore::new(1),
        }
    }
}

impl Permits {
    pub(crate) fn new(limits: Limits) -> Permits {
        let semaphore = |permits| Arc::new(Semaphore::new(permits));
        Permits {
            covered_shared: semaphore(limits.covered_shared()),
            passing_shared: semaphore(limits.passing_shared()),
            passing_reserved: semaphore(limits.passing_reserved()),
        }
    }

    pub(crate) fn covered(&self, own: &ConnectionPermits) -> Result<Permit, Problem> {
        Permit::take([&own.covered])
            .or_else(|| Permit::take([&self.covered_shared]))
            .ok_or(Problem::Overloaded)
    }

    pub(crate) fn passing(&self, own: &ConnectionPermits) -> Result<Permit, Problem> {
        Permit::take([&own.passing, &self.passing_reserved])
            .or_else(|| Permit::take([&self.passing_shared]))
            .ok_or(Problem::TooManyPassing)
    }
}

/// A request counts until the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Permit {
    _taken: Arc<[Option<OwnedSemaphorePermit>]>,
}

impl Permit {
    /// Takes a permit of each semaphore, or of none.
    fn take<const N: usize>(semaphores: [&Arc<Semaphore>; N]) -> Option<Permit> {
        let mut taken = [const { None }; N];
        for (slot, semaphore) in taken.iter_mut().zip(semaphores) {
            *slot = Some(Arc::clone(semaphore).try_acquire_owned().ok()?);
        }
        Some(Permit {
            _taken: Arc::new(taken),
        })
    }

    /// Keeps the permit until the end of `body`, because a body that streams holds a connection to a server.
    pub(crate) fn attach(&self, body: Body) -> Body {
        if http_body::Body::is_end_stream(&body) {
            return body;
        }
        boxed(Counted {
            body,
            permit: Some(self.clone()),
        })
    }
}

struct Counted {
    body: Body,
    permit: Option<Permit>,
}

impl http_body::Body for Counted {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        // The client's next request can arrive before hyper drops this body.
        if frame.is_none() || self.body.is_end_stream() {
            self.permit = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

//! With `credential=`, any text is a login. A 3xx or 4xx must then leave neither a large record nor a pending one.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body::Frame;
use http_body_util::BodyExt;
use idem_http::Unverified;
use tokio::time::timeout;

use crate::reply::{Body, BoxError, Reply, boxed};

/// Adds [`Unverified`] to the reply, and waits at most `patience` for a small body. The client still gets all frames.
pub(crate) async fn mark(reply: Reply, patience: Duration) -> Reply {
    let (mut parts, body) = reply.into_parts();
    let mut peeked = Peeked {
        frames: VecDeque::new(),
        rest: Some(body),
    };
    let body = timeout(patience, peeked.copy_if_small()).await.ok().flatten();
    parts.extensions.insert(Unverified { body });
    Reply::from_parts(parts, boxed(peeked))
}

/// A body whose first frames have been read ahead.
struct Peeked {
    frames: VecDeque<Result<Frame<Bytes>, BoxError>>,
    rest: Option<Body>,
}

impl Peeked {
    /// Returns `None` for a body that is too large, breaks off or has trailers.
    async fn copy_if_small(&mut self) -> Option<Bytes> {
        let mut copy = Vec::new();
        while let Some(frame) = self.rest.as_mut()?.frame().await {
            let data = frame.as_ref().ok().and_then(Frame::data_ref).cloned();
            self.frames.push_back(frame);
            copy.extend_from_slice(&data.filter(|data| copy.len() + data.len() <= Unverified::BYTES_MAX)?);
        }
        self.rest = None;
        Some(copy.into())
    }
}

impl http_body::Body for Peeked {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        match (self.frames.pop_front(), &mut self.rest) {
            (None, Some(rest)) => Pin::new(rest).poll_frame(context),
            (frame, _) => Poll::Ready(frame),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.frames.is_empty() && self.rest.as_ref().is_none_or(Body::is_end_stream)
    }
}

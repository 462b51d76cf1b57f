//! The body of the requests and responses that leave the layer.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use http_body::{Body, Frame, SizeHint};

pin_project_lite::pin_project! {
    /// A body that the layer has buffered, or the original body `B` of a message that passes through.
    #[derive(Debug)]
    pub struct LayerBody<B> {
        buffered: Bytes,
        #[pin]
        untouched: Option<B>,
    }
}

impl<B> LayerBody<B> {
    pub(crate) fn buffered(bytes: Bytes) -> LayerBody<B> {
        LayerBody {
            buffered: bytes,
            untouched: None,
        }
    }

    pub(crate) fn untouched(body: B) -> LayerBody<B> {
        LayerBody {
            buffered: Bytes::new(),
            untouched: Some(body),
        }
    }
}

impl<B: Body> Body for LayerBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = self.project();
        match this.untouched.as_pin_mut() {
            // `Bytes` does not copy here.
            Some(body) => body
                .poll_frame(context)
                .map_ok(|frame| frame.map_data(|mut data| data.copy_to_bytes(data.remaining()))),
            None if this.buffered.is_empty() => Poll::Ready(None),
            None => Poll::Ready(Some(Ok(Frame::data(std::mem::take(this.buffered))))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.untouched
            .as_ref()
            .map_or(self.buffered.is_empty(), B::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.untouched
            .as_ref()
            .map_or_else(|| SizeHint::with_exact(self.buffered.len() as u64), B::size_hint)
    }
}

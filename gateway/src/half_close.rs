//! Notices the end of a client's input, without ending the connection.
//!
//! Some clients close their sending side after the request, and still read the response. hyper either drops such a
//! request, or never notices a client that has left.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncBufRead, AsyncRead, BufReader, ReadBuf};

/// A reader whose clone can wait for the end. One task must poll both, because a socket has one waker.
pub(crate) struct Input<R>(Arc<Mutex<BufReader<R>>>);

impl<R: AsyncRead + Unpin> Input<R> {
    pub(crate) fn pair(reader: R) -> (Input<R>, Input<R>) {
        // Larger reads bypass this buffer.
        let shared = Arc::new(Mutex::new(BufReader::with_capacity(1, reader)));
        (Input(Arc::clone(&shared)), Input(shared))
    }

    /// Returns when the other reader has consumed all bytes and no more can come.
    pub(crate) async fn ended(&self) {
        poll_fn(|context| {
            let mut reader = self.lock();
            let was_empty = reader.buffer().is_empty();
            if matches!(
                ready!(Pin::new(&mut *reader).poll_fill_buf(context)),
                Ok([]) | Err(_)
            ) {
                return Poll::Ready(());
            }
            // The other reader may wait for this byte, which the socket no longer reports.
            if was_empty {
                context.waker().wake_by_ref();
            }
            Poll::Pending
        })
        .await;
    }

    fn lock(&self) -> MutexGuard<'_, BufReader<R>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for Input<R> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut reader = self.lock();
        let was_peeked = !reader.buffer().is_empty();
        ready!(Pin::new(&mut *reader).poll_read(context, into))?;
        // Without a second read, the two readers would take turns and move a whole upload byte by byte.
        if was_peeked && into.remaining() > 0 {
            return Poll::Ready(match Pin::new(&mut *reader).poll_read(context, into) {
                Poll::Ready(result) => result,
                Poll::Pending => Ok(()),
            });
        }
        Poll::Ready(Ok(()))
    }
}

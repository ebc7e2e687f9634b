//! Sends the responses of a gRPC connection together, in fewer writes.
//!
//! `h2` flushes its socket after each message of 256 bytes or more. That costs a system call and a packet for each response,
//! at both ends. Here its flushes do nothing, and the socket is flushed once `h2` has no more to write.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, BufWriter, ReadBuf};

use crate::http2::Socket;

/// Longer writes go to the socket without a copy.
const BUFFER_BYTES: usize = 16 << 10;

/// A socket that ignores flushes.
pub(crate) struct Coalescing(Arc<Mutex<BufWriter<Box<dyn Socket>>>>);

/// Runs `serve` on the socket, and flushes that whenever `serve` has to wait. It ends early if a flush fails.
pub(crate) async fn coalescing<F: Future<Output = ()>>(
    socket: Box<dyn Socket>,
    serve: impl FnOnce(Coalescing) -> F,
) {
    let socket = Arc::new(Mutex::new(BufWriter::with_capacity(BUFFER_BYTES, socket)));
    let flush = poll_fn(|cx| match Pin::new(&mut *socket.lock()).poll_flush(cx) {
        Poll::Ready(Err(_)) => Poll::Ready(()),
        _ => Poll::Pending,
    });
    tokio::select! {
        biased;
        () = serve(Coalescing(Arc::clone(&socket))) => {}
        () = flush => {}
    }
}

impl AsyncRead for Coalescing {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_read(cx, into)
    }
}

impl AsyncWrite for Coalescing {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.lock()).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.lock()).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn all_is_sent_while_the_writer_waits_however_little_the_socket_takes() {
        let (ours, mut theirs) = duplex(100);
        let serve = coalescing(Box::new(ours), async |mut socket| {
            for byte in 0..=255 {
                socket.write_all(&[byte; 300]).await.unwrap();
                socket.flush().await.unwrap();
            }
            assert_eq!(socket.read_u8().await.unwrap(), 7);
        });
        let client = async {
            let mut sent = vec![0; 256 * 300];
            theirs.read_exact(&mut sent).await.unwrap();
            assert!(sent.into_iter().eq((0..=255).flat_map(|byte| [byte; 300])));
            theirs.write_u8(7).await.unwrap();
        };
        tokio::join!(serve, client);
    }

    #[tokio::test]
    async fn a_flush_that_fails_ends_the_connection() {
        let (ours, _) = duplex(100);
        coalescing(Box::new(ours), async |mut socket| {
            socket.write_all(b"held").await.unwrap();
            socket.flush().await.unwrap();
            std::future::pending().await
        })
        .await;
    }
}

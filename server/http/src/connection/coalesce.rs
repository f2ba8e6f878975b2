//! Write coalescing for clients that pipeline requests.
//!
//! hyper flushes after every response, even if its buffer already holds the next request: one system
//! call per response. Its `pipeline_flush` option buffers responses without a limit and copies large
//! values, so a client with a few hundred pipelined reads of large values could make the server hold
//! gigabytes. This buffer is bounded, and large writes bypass it.
//!
//! A flush is deferred only while input may be unparsed: the last read returned bytes, and neither hyper
//! nor the [fast path](super::fast_path) has read again. The next read first writes the buffer. While a
//! request is being handled no flush is deferred, so a slow request does not delay earlier responses.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::state::ConnectionState;

/// Capacity of the write buffer, in bytes.
const BUFFER_BYTES_MAX: usize = 16 * 1024;

/// A stream that combines small writes.
#[derive(Debug)]
pub(super) struct Coalesce<T> {
    inner: T,
    buffered: Vec<u8>,
    /// Number of bytes of `buffered` that are already written.
    written: usize,
    state: ConnectionState,
    /// The last read returned no bytes: all input has been parsed, and the next read waits for more.
    read_blocked: bool,
    /// A flush has begun and is incomplete. TLS may hold records although `buffered` is empty.
    is_flushing: bool,
}

impl<T: AsyncWrite + Unpin> Coalesce<T> {
    pub(super) fn new(inner: T, state: ConnectionState) -> Self {
        Self {
            inner,
            buffered: Vec::new(),
            written: 0,
            state,
            read_blocked: false,
            is_flushing: false,
        }
    }

    /// Writes the whole buffer. The buffer is cleared even after an error, so that shutdown does not retry.
    fn poll_write_buffered(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut result = Ok(());
        while result.is_ok() && self.written < self.buffered.len() {
            let rest = &self.buffered[self.written..];
            match ready!(Pin::new(&mut self.inner).poll_write(cx, rest)) {
                Ok(0) => result = Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => self.written += written,
                Err(error) => result = Err(error),
            }
        }
        self.buffered.clear();
        self.written = 0;
        Poll::Ready(result)
    }

    /// Sends everything that was written.
    #[inline]
    pub(super) fn poll_send_all(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_buffered(cx))?;
        let flushed = Pin::new(&mut self.inner).poll_flush(cx);
        self.is_flushing = flushed.is_pending();
        flushed
    }

    /// Sends the buffer and completes a flush, if there is either.
    #[inline]
    pub(super) fn poll_send_buffered(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.buffered.is_empty() && !self.is_flushing {
            return Poll::Ready(Ok(()));
        }
        self.poll_send_all(cx)
    }

    /// Returns the write buffer with room for `bytes` more, behind all earlier writes.
    pub(super) fn poll_reserve(
        &mut self,
        cx: &mut Context<'_>,
        bytes: usize,
    ) -> Poll<io::Result<&mut Vec<u8>>> {
        if !self.fits(bytes) {
            ready!(self.poll_write_buffered(cx))?;
        }
        Poll::Ready(Ok(&mut self.buffered))
    }

    pub(super) fn state(&self) -> &ConnectionState {
        &self.state
    }

    fn fits(&self, bytes: usize) -> bool {
        self.buffered.len() + bytes <= BUFFER_BYTES_MAX
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncRead for Coalesce<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Responses are sent before more requests are read: a client that does not read its responses is not
        // read from.
        ready!(self.poll_send_buffered(cx))?;
        let read = Pin::new(&mut self.inner).poll_read(cx, buffer);
        self.read_blocked = read.is_pending();
        read
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Coalesce<T> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes = slices.iter().map(|slice| slice.len()).sum();
        if !self.fits(bytes) {
            ready!(self.poll_write_buffered(cx))?;
            if bytes > BUFFER_BYTES_MAX {
                return Pin::new(&mut self.inner).poll_write_vectored(cx, slices);
            }
        }
        for slice in slices {
            self.buffered.extend_from_slice(slice);
        }
        Poll::Ready(Ok(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.state.is_handling() && !self.read_blocked {
            return Poll::Ready(Ok(()));
        }
        self.poll_send_all(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_buffered(cx))?;
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio_test::{assert_pending, assert_ready_ok, io::Builder, task::spawn};

    use super::*;

    /// Like TLS, the inner stream accepts more than the socket takes.
    #[tokio::test]
    async fn read_completes_a_blocked_flush() {
        let (mut client, server) = tokio::io::duplex(4);
        let mut io = Coalesce::new(
            tokio::io::BufWriter::new(server),
            ConnectionState::default(),
        );
        io.write_all(b"one two ").await.expect("buffered");
        for expected in [b"one ", b"two "] {
            assert_pending!(spawn(io.read(&mut [0])).poll());
            let mut received = [0; 4];
            assert_ready_ok!(spawn(client.read_exact(&mut received)).poll());
            assert_eq!(&received, expected);
        }
    }

    #[tokio::test]
    async fn small_writes_are_coalesced_until_next_read() {
        let io = Builder::new().write(b"one two").read(b"next").build();
        let mut io = Coalesce::new(io, ConnectionState::default());
        io.write_all(b"one ").await.expect("buffered");
        io.flush().await.expect("deferred");
        io.write_all(b"two").await.expect("buffered");
        io.flush().await.expect("deferred");
        let mut next = [0; 4];
        io.read_exact(&mut next).await.expect("read");
        assert_eq!(&next, b"next");
    }

    #[tokio::test]
    async fn flush_is_immediate_without_more_input() {
        let (client, server) = tokio::io::duplex(64);
        let mut io = Coalesce::new(server, ConnectionState::default());
        let mut byte = [0; 1];
        let read = tokio_test::task::spawn(io.read(&mut byte)).poll();
        assert!(read.is_pending(), "the client has sent nothing");
        io.write_all(b"one").await.expect("buffered");
        io.flush().await.expect("flushed");
        assert!(io.buffered.is_empty());
        drop(client);
    }

    #[tokio::test]
    async fn flush_is_immediate_while_handling_request() {
        let state = ConnectionState::default();
        let mut io = Coalesce::new(Builder::new().write(b"one").build(), state.clone());
        io.write_all(b"one").await.expect("buffered");
        state.set_handling(true);
        io.flush().await.expect("flushed");
        assert!(io.buffered.is_empty());
    }

    #[tokio::test]
    async fn large_writes_bypass_the_buffer_in_order() {
        let large = vec![7; BUFFER_BYTES_MAX + 1];
        let mut io = Coalesce::new(
            Builder::new().write(b"small").write(&large).build(),
            ConnectionState::default(),
        );
        io.write_all(b"small").await.expect("buffered");
        io.write_all(&large).await.expect("written");
        assert!(io.buffered.is_empty());
    }

    #[tokio::test]
    async fn buffered_bytes_are_bounded() {
        let piece = vec![7; BUFFER_BYTES_MAX / 4 + 1];
        let mut builder = Builder::new();
        builder.write(&piece.repeat(3)).write(&piece.repeat(2));
        let mut io = Coalesce::new(builder.build(), ConnectionState::default());
        for _ in 0..5 {
            io.write_all(&piece).await.expect("buffered or written");
            assert!(io.buffered.len() <= BUFFER_BYTES_MAX);
        }
        io.shutdown().await.expect("written");
    }

    /// A retry would double the write timeout for a client that does not read.
    #[tokio::test]
    async fn failed_writes_are_not_retried() {
        let failing = Builder::new()
            .write_error(io::ErrorKind::TimedOut.into())
            .build();
        let mut io = Coalesce::new(failing, ConnectionState::default());
        io.write_all(b"one").await.expect("buffered");
        let error = io.read(&mut [0; 1]).await.expect_err("cannot be written");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        io.shutdown().await.expect("the buffer is empty");
    }

    #[tokio::test]
    async fn shutdown_writes_buffered_bytes() {
        let mut io = Coalesce::new(
            Builder::new().write(b"bye").build(),
            ConnectionState::default(),
        );
        io.write_all(b"bye").await.expect("buffered");
        io.shutdown().await.expect("written");
    }
}

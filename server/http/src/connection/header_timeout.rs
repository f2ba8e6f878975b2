//! Timeout for the head of a request.
//!
//! hyper has such a timeout, but creates a timer for every head. This one keeps one timer per connection
//! and resets it only after it has fired, to the time that the current head has left.
//!
//! The time starts when the previous response is flushed to the socket, so a slow download does not
//! count. It does not restart when bytes of the head arrive. If a rejected body is still being discarded
//! after its response, the next head may get up to twice the time.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, Waker, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Instant, Sleep, sleep},
};

use super::state::ConnectionState;

/// A stream whose reads fail after the head of a request has been awaited for too long.
#[derive(Debug)]
pub(super) struct HeaderTimeout<T> {
    inner: T,
    state: ConnectionState,
    timeout: Duration,
    /// Bytes were written and not flushed since.
    has_unflushed_write: bool,
    /// Start of the wait for the current head. Meaningful only while a head is awaited.
    awaiting_since: Instant,
    timer: Pin<Box<Sleep>>,
    /// The task that the timer wakes.
    waker: Option<Waker>,
}

impl<T> HeaderTimeout<T> {
    /// Starts to await the first head.
    pub(super) fn new(inner: T, state: ConnectionState, timeout: Duration) -> Self {
        state.start_awaiting_head();
        Self {
            inner,
            state,
            timeout,
            has_unflushed_write: false,
            awaiting_since: Instant::now(),
            timer: Box::pin(sleep(timeout)),
            waker: None,
        }
    }

    fn begin_sending(&mut self) {
        self.has_unflushed_write = true;
        self.state.stop_awaiting_head();
    }

    /// Starts to await a head, unless one is awaited already or a response is still being sent.
    fn start_awaiting_head(&mut self) {
        if !self.has_unflushed_write && self.state.start_awaiting_head() {
            self.awaiting_since = Instant::now();
        }
    }

    /// Ensures that the timer wakes the current task.
    ///
    /// # Errors
    ///
    /// `TimedOut` if the head is overdue.
    fn check_deadline(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let waker = self.waker.as_ref();
        if !self.timer.is_elapsed() && waker.is_some_and(|waker| waker.will_wake(cx.waker())) {
            return Ok(());
        }
        self.waker = Some(cx.waker().clone());
        while self.timer.as_mut().poll(cx).is_ready() {
            // The end of a discarded body starts a wait without a call from the stream.
            self.start_awaiting_head();
            let begin = if self.state.is_awaiting_head() {
                self.awaiting_since
            } else {
                Instant::now()
            };
            let deadline = begin + self.timeout;
            if deadline <= Instant::now() {
                return Err(io::ErrorKind::TimedOut.into());
            }
            self.timer.as_mut().reset(deadline);
        }
        Ok(())
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for HeaderTimeout<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.inner).poll_read(cx, buffer);
        if read.is_pending() {
            self.check_deadline(cx)?;
        }
        read
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for HeaderTimeout<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.begin_sending();
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.begin_sending();
        Pin::new(&mut self.inner).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.inner).poll_flush(cx))?;
        self.has_unflushed_write = false;
        self.start_awaiting_head();
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

    use super::*;

    const TIME: Duration = Duration::from_secs(10);
    const ALMOST: Duration = Duration::from_secs(9);

    /// Returns the client's end, the server's end and the shared connection state.
    fn connection() -> (DuplexStream, HeaderTimeout<DuplexStream>, ConnectionState) {
        let (client, server) = duplex(4);
        let state = ConnectionState::default();
        let server = HeaderTimeout::new(server, state.clone(), TIME);
        (client, server, state)
    }

    /// Reads until the timeout, and returns how long that took.
    async fn time_out(server: &mut HeaderTimeout<DuplexStream>) -> Duration {
        let begin = Instant::now();
        let read = server.read(&mut [0; 4]).await;
        let error = read.expect_err("the client sends nothing");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        begin.elapsed()
    }

    /// Asserts that a read without input does not fail within `time`.
    async fn assert_waits_for(server: &mut HeaderTimeout<DuplexStream>, time: Duration) {
        let mut bytes = [0; 4];
        let read = tokio::time::timeout(time, server.read(&mut bytes)).await;
        assert!(read.is_err(), "{read:?}");
    }

    fn assert_about(actual: Duration, expected: Duration) {
        let difference = actual.abs_diff(expected);
        assert!(difference < Duration::from_millis(10), "{actual:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn first_head_times_out() {
        let (_client, mut server, _) = connection();
        assert_about(time_out(&mut server).await, TIME);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_head_does_not_extend_its_timeout() {
        let (mut client, mut server, _) = connection();
        for _ in 0..3 {
            sleep(TIME / 4).await;
            client.write_all(b"G").await.expect("open");
            assert_eq!(server.read(&mut [0; 4]).await.expect("in time"), 1);
        }
        assert_about(time_out(&mut server).await, TIME / 4);
    }

    #[tokio::test(start_paused = true)]
    async fn header_timeout_restarts_after_response() {
        let (mut client, mut server, state) = connection();
        for _ in 0..3 {
            assert_waits_for(&mut server, ALMOST).await;
            state.stop_awaiting_head();
            server.write_all(b"done").await.expect("open");
            server.flush().await.expect("open");
            client.read_exact(&mut [0; 4]).await.expect("answered");
        }
        assert_about(time_out(&mut server).await, TIME);
    }

    #[tokio::test(start_paused = true)]
    async fn header_timeout_ignores_slow_handlers() {
        let (mut client, mut server, state) = connection();
        state.stop_awaiting_head();
        state.set_handling(true);
        assert_waits_for(&mut server, 5 * TIME).await;
        state.set_handling(false);
        server.write_all(b"done").await.expect("open");
        server.flush().await.expect("open");
        client.read_exact(&mut [0; 4]).await.expect("answered");
        assert_about(time_out(&mut server).await, TIME);
    }

    #[tokio::test(start_paused = true)]
    async fn header_timeout_ignores_slow_downloads() {
        let (_client, mut server, state) = connection();
        state.stop_awaiting_head();
        server.write_all(b"one ").await.expect("room");
        server.flush().await.expect("open");
        let stuck = server.write_all(b"two ");
        assert!(tokio::time::timeout(5 * TIME, stuck).await.is_err());
        assert_waits_for(&mut server, 5 * TIME).await;
    }

    #[tokio::test(start_paused = true)]
    async fn header_timeout_ignores_discarded_bodies() {
        let (mut client, mut server, state) = connection();
        state.stop_awaiting_head();
        let body = super::super::state::TrackedBody::new((), state.clone());
        server.write_all(b"no! ").await.expect("open");
        server.flush().await.expect("open");
        client.read_exact(&mut [0; 4]).await.expect("answered");
        assert_waits_for(&mut server, 5 * TIME).await;
        drop(body);
        let time = time_out(&mut server).await;
        assert!(
            (TIME..=2 * TIME + Duration::from_millis(10)).contains(&time),
            "{time:?}"
        );
    }
}

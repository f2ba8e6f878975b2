//! Serves consecutive simple requests without polling hyper.
//!
//! Each poll of an idle hyper connection reads, writes and flushes, which would add a sixth to the instructions
//! of a simple request. So the connection's task reads the stream itself while hyper waits for a request, and
//! polls hyper only once there is input for it.

use std::{
    io,
    mem::MaybeUninit,
    pin::Pin,
    sync::{Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::stream::FastPathStream;
use crate::Service;

/// The size of one read, like that of hyper's initial buffer.
const READ_BYTES: usize = 8 * 1024;

/// A [`FastPathStream`] that hyper shares with its task. hyper reads and writes a reference to it.
#[derive(Debug)]
pub(in crate::connection) struct Bypass<T, S>(Mutex<State<T, S>>);

#[derive(Debug)]
struct State<T, S> {
    stream: FastPathStream<T, S>,
    /// Whether the task reads in place of hyper.
    is_active: bool,
    /// The result of the task's last read, until hyper has it.
    read_ahead: Option<io::Result<Bytes>>,
}

impl<T: AsyncRead + AsyncWrite + Unpin, S: Service> Bypass<T, S> {
    pub(in crate::connection) fn new(stream: FastPathStream<T, S>) -> Self {
        Self(Mutex::new(State {
            stream,
            is_active: false,
            read_ahead: None,
        }))
    }

    /// Only one task takes the lock, and a panic ends that task.
    fn state(&self) -> MutexGuard<'_, State<T, S>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Answers simple requests. Ready when hyper must be polled.
    pub(in crate::connection) fn poll_hyper_needed(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.state();
        if state.is_active {
            let mut buffer = [MaybeUninit::uninit(); READ_BYTES];
            let mut buffer = ReadBuf::uninit(&mut buffer);
            let read = ready!(Pin::new(&mut state.stream).poll_read(cx, &mut buffer));
            state.read_ahead = Some(read.map(|()| Bytes::copy_from_slice(buffer.filled())));
            state.is_active = false;
        }
        Poll::Ready(())
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin, S: Service> AsyncRead for &Bypass<T, S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.state();
        if let Some(read) = state.read_ahead.take() {
            let mut input = read?;
            buffer.put_slice(&input.split_to(input.len().min(buffer.remaining())));
            state.read_ahead = (!input.is_empty()).then_some(Ok(input));
            return Poll::Ready(Ok(()));
        }
        let read = Pin::new(&mut state.stream).poll_read(cx, buffer);
        state.is_active = read.is_pending() && state.stream.follows_simple_request();
        read
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin, S: Service> AsyncWrite for &Bypass<T, S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.state().stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.state().stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.state().stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.state().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.state().stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio_test::{assert_pending, assert_ready, assert_ready_ok, task::spawn};

    use super::{
        super::stream::tests::{DELETE, GET, connection, put, responses},
        *,
    };

    #[tokio::test]
    async fn hyper_is_needed_only_for_other_requests() {
        let (mut client, server) = connection();
        let mut server = &Bypass::new(server);
        let mut needed = spawn(poll_fn(move |cx| server.poll_hyper_needed(cx)));
        client.write_all(put("one").as_bytes()).await.expect("sent");
        assert_ready!(needed.poll());
        assert_pending!(spawn(server.read(&mut [0; 4096])).poll());
        assert_eq!(responses(&mut client).await.len(), 1);

        client.write_all(GET.as_bytes()).await.expect("sent");
        assert_pending!(needed.poll());
        assert!(responses(&mut client).await[0].ends_with("one"));

        client.write_all(DELETE.as_bytes()).await.expect("sent");
        assert!(needed.is_woken());
        assert_ready!(needed.poll());
        let mut request = [0; DELETE.len()];
        for part in request.chunks_mut(10) {
            assert_ready_ok!(spawn(server.read_exact(part)).poll());
        }
        assert_eq!(request, DELETE.as_bytes());
        assert_pending!(spawn(server.read(&mut [0; 4096])).poll());
        assert_ready!(needed.poll());
    }
}

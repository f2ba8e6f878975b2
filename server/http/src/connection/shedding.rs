//! The measures that keep connections below the memory ceiling.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::{OwnedSemaphorePermit, Semaphore, TryAcquireError},
};
use trandb_database::ceiling::{Ceiling, Pressure};

/// The new connections that may be open while the memory is short. Further ones serve a single request.
const LATE_CONNECTIONS_MAX: usize = 64;

/// The most that one read returns while the memory is short, in bytes. hyper enlarges the buffer of a connection
/// whenever a read fills its 8 KiB, and keeps that size.
const READ_BYTES_MAX: usize = 8 * 1024 - 1;

/// The permits for connections that are accepted during the current shortage of memory.
#[derive(Debug, Default)]
pub(super) struct LateConnections(Option<Arc<Semaphore>>);

impl LateConnections {
    /// Admits a connection. It needs a permit only during a shortage.
    pub(super) fn admit(
        &mut self,
        ceiling: &Ceiling,
    ) -> Result<Option<OwnedSemaphorePermit>, TryAcquireError> {
        match ceiling.pressure() {
            Pressure::Normal => {
                self.0 = None;
                Ok(None)
            }
            // The pressure often changes between this level and the next, which must not renew the permits.
            Pressure::Shedding => Ok(None),
            _ => {
                let permits = self
                    .0
                    .get_or_insert_with(|| Arc::new(Semaphore::new(LATE_CONNECTIONS_MAX)));
                Arc::clone(permits).try_acquire_owned().map(Some)
            }
        }
    }
}

/// A socket that reads in small parts while the memory is short. Under critical pressure a write that has to wait
/// fails, which frees the unsent responses.
pub(super) struct Sheddable<T> {
    socket: T,
    ceiling: Arc<Ceiling>,
    /// Set while a write waits.
    critical: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl<T: Unpin> Sheddable<T> {
    pub(super) fn new(socket: T, ceiling: Arc<Ceiling>) -> Self {
        Self {
            socket,
            ceiling,
            critical: None,
        }
    }

    fn check(
        &mut self,
        written: Poll<io::Result<usize>>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        if written.is_pending() {
            let reached = || Box::pin(self.ceiling.reached(Pressure::Critical)) as _;
            ready!(self.critical.get_or_insert_with(reached).as_mut().poll(cx));
            self.critical = None;
            return Poll::Ready(Err(io::ErrorKind::OutOfMemory.into()));
        }
        self.critical = None;
        written
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Sheddable<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.ceiling.pressure() == Pressure::Normal || buffer.remaining() <= READ_BYTES_MAX {
            return Pin::new(&mut self.socket).poll_read(cx, buffer);
        }
        let mut part = ReadBuf::new(buffer.initialize_unfilled_to(READ_BYTES_MAX));
        ready!(Pin::new(&mut self.socket).poll_read(cx, &mut part))?;
        let bytes = part.filled().len();
        buffer.advance(bytes);
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Sheddable<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write(cx, bytes);
        self.check(written, cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write_vectored(cx, slices);
        self.check(written, cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::poll;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[test]
    fn shortage_admits_few_connections() {
        let (ceiling, mut late) = (Ceiling::at(1 << 30), LateConnections::default());
        let mut open = Vec::new();
        for (pressure, admitted) in [
            (Pressure::Refusing, LATE_CONNECTIONS_MAX),
            (Pressure::Shedding, 100),
            (Pressure::Refusing, 0),
            (Pressure::Normal, 100),
            (Pressure::Critical, LATE_CONNECTIONS_MAX),
        ] {
            ceiling.record(ceiling.threshold(pressure));
            let before = open.len();
            open.extend((0..100).filter_map(|_| late.admit(&ceiling).ok()));
            assert_eq!(open.len() - before, admitted, "{pressure:?}");
        }
    }

    #[tokio::test]
    async fn reads_are_small_during_a_shortage() {
        let ceiling = Arc::new(Ceiling::at(1 << 30));
        let mut socket = Sheddable::new(tokio::io::repeat(1), Arc::clone(&ceiling));
        for (pressure, bytes) in [
            (Pressure::Normal, 60_000),
            (Pressure::Shedding, READ_BYTES_MAX),
        ] {
            ceiling.record(ceiling.threshold(pressure));
            assert_eq!(socket.read(&mut vec![0; 60_000]).await.ok(), Some(bytes));
        }
    }

    #[tokio::test]
    async fn critical_pressure_ends_only_a_waiting_write() {
        let (ceiling, (socket, _client)) = (Arc::new(Ceiling::at(1 << 30)), duplex(4));
        let mut socket = Sheddable::new(socket, Arc::clone(&ceiling));
        ceiling.record(ceiling.threshold(Pressure::Critical));
        assert!(socket.write_all(b"fits").await.is_ok());
        ceiling.record(ceiling.threshold(Pressure::Overfull));
        let mut write = std::pin::pin!(socket.write_all(b"more"));
        assert!(poll!(&mut write).is_pending());
        ceiling.record(ceiling.threshold(Pressure::Critical));
        assert!(matches!(poll!(write), Poll::Ready(Err(_))));
    }
}

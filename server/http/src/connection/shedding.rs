//! The measures that keep connections below the memory ceiling.
//!
//! A connection keeps the buffers that its requests have needed. So a server that is short of memory closes its
//! connections as it would for a shutdown, and clients open new ones when they need them.
//!
//! The kernel's buffers count against a container's memory too, even after their socket is closed. So they take few
//! unsent bytes, and a connection that closes while its client does not read is reset.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    sync::watch,
    time::sleep,
};
use trandb_database::ceiling::{Ceiling, Measure};

/// This many new connections are served at a time, whatever the pressure.
pub const FEW_CONNECTIONS: usize = 64;

/// The pause after connections were told to close.
const CLOSE_INTERVAL: Duration = Duration::from_secs(1);

/// The most that one read returns while the memory is short, in bytes. hyper enlarges the buffer of a connection
/// whenever a read fills its 8 KiB, and keeps that size.
const READ_BYTES_MAX: usize = 8 * 1024 - 1;

/// Limits the unsent bytes in the kernel's buffer of `socket`, and the time for which a client may leave them there.
#[cfg(target_os = "linux")]
pub(super) fn bound_kernel_buffer(socket: &TcpStream, timeout: Duration) {
    const UNSENT_BYTES_MAX: u32 = 64 * 1024;
    // Some sandboxes lack these options.
    let socket = socket2::SockRef::from(socket);
    let _ = socket.set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
    // The server's own timeout comes first. This one covers the bytes that remain after the close.
    let _ = socket.set_tcp_user_timeout(Some(2 * timeout));
}

#[cfg(not(target_os = "linux"))]
pub(super) fn bound_kernel_buffer(_: &TcpStream, _: Duration) {}

/// Tells all open connections to close after their requests, whenever the memory is short and they are many. Each
/// connection holds a receiver of `drain`. Never returns.
pub(super) async fn close_during_shortages(ceiling: &Ceiling, drain: &watch::Sender<()>) {
    loop {
        ceiling.wait_for(Measure::THIN_CONNECTIONS).await;
        if drain.receiver_count() >= FEW_CONNECTIONS {
            drain.send_replace(());
            sleep(CLOSE_INTERVAL).await;
        } else {
            sleep(CLOSE_INTERVAL / 20).await;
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
    /// Called if the socket is dropped after a write that had to wait.
    reset: fn(&T),
    is_stalled: bool,
}

impl<T> Drop for Sheddable<T> {
    fn drop(&mut self) {
        if self.is_stalled {
            (self.reset)(&self.socket);
        }
    }
}

impl<T: Unpin> Sheddable<T> {
    pub(super) fn new(socket: T, ceiling: Arc<Ceiling>, reset: fn(&T)) -> Self {
        Self {
            socket,
            ceiling,
            critical: None,
            reset,
            is_stalled: false,
        }
    }

    fn check(
        &mut self,
        written: Poll<io::Result<usize>>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        self.is_stalled = written.is_pending();
        if self.is_stalled {
            let reached =
                || Box::pin(self.ceiling.wait_for(Measure::RESET_STALLED_CONNECTIONS)) as _;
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
        if !self.ceiling.calls_for(Measure::FREEZE_BUFFERS) || buffer.remaining() <= READ_BYTES_MAX
        {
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

    use trandb_database::ceiling::Pressure;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn shortage_closes_connections_only_if_they_are_many() {
        for (pressure, count, are_closed) in [
            (Pressure::Shedding, FEW_CONNECTIONS, false),
            (Pressure::Refusing, FEW_CONNECTIONS - 1, false),
            (Pressure::Refusing, FEW_CONNECTIONS, true),
        ] {
            let (ceiling, drain) = (Ceiling::at(1 << 30), watch::Sender::new(()));
            let open: Vec<_> = (0..count).map(|_| drain.subscribe()).collect();
            ceiling.record(ceiling.threshold(pressure));
            let _ = tokio::time::timeout(CLOSE_INTERVAL, close_during_shortages(&ceiling, &drain))
                .await;
            assert_eq!(
                open[0].has_changed().ok(),
                Some(are_closed),
                "{pressure:?}, {count}"
            );
        }
    }

    #[tokio::test]
    async fn reads_are_small_during_a_shortage() {
        let ceiling = Arc::new(Ceiling::at(1 << 30));
        let mut socket = Sheddable::new(tokio::io::repeat(1), Arc::clone(&ceiling), |_| {});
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
        let mut socket = Sheddable::new(socket, Arc::clone(&ceiling), |_| {});
        ceiling.record(ceiling.threshold(Pressure::Critical));
        assert!(socket.write_all(b"fits").await.is_ok());
        ceiling.record(ceiling.threshold(Pressure::Overfull));
        let mut write = std::pin::pin!(socket.write_all(b"more"));
        assert!(poll!(&mut write).is_pending());
        ceiling.record(ceiling.threshold(Pressure::Critical));
        assert!(matches!(poll!(write), Poll::Ready(Err(_))));
    }
}

//! Connections that deliver their requests slowly.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};
use trandb_cluster::peer::network::Accept;

use super::plan::BandwidthLimit;

/// A listener, or one of its connections. Each read is followed by the time that its bytes take.
pub(super) struct Throttled<T> {
    inner: T,
    limit: Option<BandwidthLimit>,
    pause: Option<Pin<Box<Sleep>>>,
}

impl<T> Throttled<T> {
    pub(super) fn new(inner: T, limit: Option<BandwidthLimit>) -> Self {
        Self {
            inner,
            limit,
            pause: None,
        }
    }
}

impl<L: Accept> Accept for Throttled<L> {
    type Stream = Throttled<L::Stream>;

    async fn accept(&mut self) -> io::Result<(Self::Stream, SocketAddr)> {
        let (stream, from) = self.inner.accept().await?;
        Ok((Throttled::new(stream, self.limit), from))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Throttled<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(context));
        }
        let before = into.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(context, into))?;
        let bytes = (into.filled().len() - before) as u64;
        self.pause = self
            .limit
            .map(|limit| Box::pin(sleep(Duration::from_secs(bytes) / limit.bytes_per_second)));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Throttled<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

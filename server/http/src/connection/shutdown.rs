//! The shutdown signal of a connection.
//!
//! A connection is polled for each of its requests, and polling tokio's watch channel costs about as much
//! as a key lookup. This future polls the channel only after a message, or when the waker has changed.

use std::{
    future::pending,
    pin::Pin,
    task::{Context, Poll, Waker},
};

use tokio::sync::watch;

/// Completes with the first message. Never completes without a sender.
pub(super) struct ShutdownSignal {
    receiver: Option<watch::Receiver<()>>,
    waiting: Pin<Box<dyn Future<Output = ()> + Send>>,
    /// The task that the message wakes.
    waker: Option<Waker>,
}

impl ShutdownSignal {
    pub(super) fn new(receiver: Option<watch::Receiver<()>>) -> Self {
        Self {
            waiting: Box::pin(wait(receiver.clone())),
            receiver,
            waker: None,
        }
    }

    fn is_sent(&self) -> bool {
        let message = self.receiver.as_ref();
        message.is_some_and(|message| message.has_changed().unwrap_or(false))
    }
}

async fn wait(message: Option<watch::Receiver<()>>) {
    if let Some(mut message) = message
        && message.changed().await.is_ok()
    {
        return;
    }
    pending::<()>().await;
}

impl Future for ShutdownSignal {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let waker = self.waker.as_ref();
        if !self.is_sent() && waker.is_some_and(|waker| waker.will_wake(cx.waker())) {
            return Poll::Pending;
        }
        self.waker = Some(cx.waker().clone());
        self.waiting.as_mut().poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio_test::{assert_pending, assert_ready, task};

    use super::*;

    #[test]
    fn signal_wakes_the_latest_waker() {
        let sender = watch::Sender::new(());
        let mut signal = ShutdownSignal::new(Some(sender.subscribe()));
        let mut first = task::spawn(());
        let mut last = task::spawn(());
        assert_pending!(first.enter(|cx, _| Pin::new(&mut signal).poll(cx)));
        assert_pending!(last.enter(|cx, _| Pin::new(&mut signal).poll(cx)));
        assert_pending!(last.enter(|cx, _| Pin::new(&mut signal).poll(cx)));
        sender.send_replace(());
        assert!(last.is_woken() && !first.is_woken());
        assert_ready!(last.enter(|cx, _| Pin::new(&mut signal).poll(cx)));
    }

    #[test]
    fn signal_without_sender_never_fires() {
        let closed = watch::channel(()).1;
        for message in [None, Some(closed)] {
            let mut signal = task::spawn(ShutdownSignal::new(message));
            assert_pending!(signal.poll());
            assert_pending!(signal.poll());
        }
    }
}

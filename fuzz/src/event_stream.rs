//! Any bytes as the response to a watch: the client's events do not depend on how the bytes arrive.

use std::sync::Mutex;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{Request, Response, header::CONTENT_TYPE};
use trandb_client::{
    BodyStream, Client, Endpoint, RetryPolicy, Transport, TransportError, WatchEventKind,
};

/// Responds once with these pieces, and is unreachable afterwards.
struct OneResponse(Mutex<Option<Vec<Bytes>>>);

impl Transport for OneResponse {
    async fn send(
        &self,
        _: &Endpoint,
        _: Request<Bytes>,
    ) -> Result<Response<Bytes>, TransportError> {
        unreachable!("a watch opens a stream")
    }

    async fn open(
        &self,
        _: &Endpoint,
        _: Request<Bytes>,
    ) -> Result<Response<BodyStream>, TransportError> {
        let pieces = self
            .0
            .lock()
            .expect("not poisoned")
            .take()
            .ok_or_else(|| TransportError::not_sent("gone"))?;
        let body = stream::iter(pieces).map(Ok).boxed();
        Ok(Response::builder()
            .header(CONTENT_TYPE, "text/event-stream")
            .body(body)
            .expect("a legal response"))
    }
}

/// The first byte chooses the kind of the watch, and the size of the pieces.
pub fn event_stream(data: &[u8]) {
    let Some((choice, body)) = data.split_first() else {
        return;
    };
    let whole = super::run(events(choice % 3, body, body.len().max(1)));
    let in_pieces = super::run(events(choice % 3, body, usize::from(choice / 3) % 16 + 1));
    assert_eq!(whole, in_pieces);
}

/// The events before the first error, as texts.
async fn events(kind: u8, body: &[u8], piece: usize) -> Vec<String> {
    let transport = OneResponse(Mutex::new(Some(
        body.chunks(piece).map(Bytes::copy_from_slice).collect(),
    )));
    let builder = Client::builder()
        .transport(transport)
        .retries(RetryPolicy::none())
        .jitter_seed(1);
    let (client, mut events) = (builder.build().expect("a client"), Vec::new());
    if kind == 2 {
        if let Ok(mut watch) = client.watch_full("", None).await {
            while let Ok(event) = watch.next().await {
                assert!(
                    !event.cursor.is_empty(),
                    "no watch could resume after {event:?}"
                );
                events.push(format!("{event:?}"));
            }
        }
        return events;
    }
    let watch = if kind == 1 {
        client.watch("").initial()
    } else {
        client.watch("")
    };
    if let Ok(mut stream) = watch.await {
        while let Some(Ok(event)) = stream.next().await {
            let is_before_the_changes =
                matches!(event.kind, WatchEventKind::Reset | WatchEventKind::Present);
            assert_eq!(
                event.cursor.is_empty(),
                is_before_the_changes,
                "the position of {event:?}"
            );
            events.push(format!("{event:?}"));
        }
    }
    events
}

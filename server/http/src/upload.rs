//! Request bodies from clients that may be slow, faulty or disconnected.

use std::{
    error::Error,
    iter,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt as _;
use tokio::{
    runtime::Handle,
    time::{Instant, timeout_at},
};
use trandb_common::{
    ErrorCode, Problem, Value,
    limits::{SMALL_BODY_BYTES_MAX, TRANSACTION_BODY_BYTES_MAX, VALUE_BYTES_MAX},
};
use trandb_security::{Admission, Principal, Unfinished};
use trandb_trace::{Instrument as _, Stage};

use super::{
    BoxError, RequestBody,
    rejection::{Rejection, value_too_large},
};
use crate::{
    in_flight::{InFlightBytes, Permit},
    results::NoRoom,
};

/// A body must deliver this many bytes within each timeout.
const PROGRESS_BYTES: usize = 16 * 1024;

/// Upper bound of the memory reserved for a declared length, which costs a client nothing.
const INITIAL_CAPACITY_MAX: usize = 64 * 1024;

/// The deadline for the next [`PROGRESS_BYTES`] of a body.
///
/// Each such amount of progress restarts the timeout. A large upload over a slow line succeeds, and one that
/// only trickles does not.
struct ProgressDeadline {
    timeout: Duration,
    deadline: Instant,
    /// Bytes received since the timeout was restarted.
    bytes: usize,
}

impl ProgressDeadline {
    /// Starts the timeout.
    fn new(timeout: Duration) -> Self {
        Self {
            timeout,
            deadline: Instant::now() + timeout,
            bytes: 0,
        }
    }

    fn record_bytes(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.bytes >= PROGRESS_BYTES {
            *self = Self::new(self.timeout);
        }
    }
}

/// A request body that is being received.
///
/// Dropping it discards the unread rest in the background. A client that sends its whole body before it
/// reads the response would otherwise see a connection reset instead of an error.
pub struct IncomingBody<B: RequestBody> {
    /// `None` after its end.
    body: Option<B>,
    is_sending: bool,
    meter: Option<Box<Meter>>,
    admission: Option<Admission>,
}

/// Counts the bytes of a body for a rate limit or a fair share.
struct Meter {
    /// The client that is charged for each chunk; `None` if it has paid for the declared length.
    payer: Option<Principal>,
    received: u64,
    unfinished: Option<Arc<Unfinished>>,
}

impl Meter {
    fn record(&mut self, chunk: Option<&Bytes>, is_complete: bool) {
        if let Some(chunk) = chunk {
            self.received += chunk.len() as u64;
            if let Some(payer) = &self.payer {
                payer.charge(1, chunk.len() as u64);
            }
        }
        if let Some(unfinished) = self.unfinished.take_if(|_| is_complete) {
            unfinished.mark_received(self.received);
        }
    }
}

/// The error of a body whose request is no longer admitted.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.detail)]
struct Refused(Problem);

impl<B: RequestBody> IncomingBody<B> {
    /// With `Expect: 100-continue` the client sends nothing until hyper polls the body.
    pub fn new(body: B, expects_continue: bool) -> Self {
        Self {
            body: Some(body),
            is_sending: !expects_continue,
            meter: None,
            admission: None,
        }
    }

    /// Lets the body fail as soon as its token no longer has the rights with which it was admitted.
    pub fn admit(&mut self, admission: Option<Admission>) {
        self.admission = admission;
    }

    /// Charges `payer` for each chunk if the body declares no length, and tells `unfinished` when the body has arrived.
    pub fn charge_to(&mut self, payer: &Principal, unfinished: Option<Arc<Unfinished>>) {
        self.meter = Some(Box::new(Meter {
            payer: self.content_length().is_none().then(|| payer.clone()),
            received: 0,
            unfinished,
        }));
    }

    /// Drops the body without reading it. If more of it is on its way, the connection closes.
    pub fn abandon(&mut self) {
        self.body = None;
    }

    /// The `Content-Length`, if there is one.
    pub fn content_length(&self) -> Option<u64> {
        self.body.as_ref()?.size_hint().exact()
    }
}

impl<B: RequestBody> http_body::Body for IncomingBody<B> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        self.is_sending = true;
        let Some(body) = &mut self.body else {
            return Poll::Ready(None);
        };
        let frame = ready!(Pin::new(body).poll_frame(cx));
        let received = frame.as_ref().and_then(|frame| frame.as_ref().ok());
        if received.is_none() {
            self.body = None;
        }
        let is_complete = self.is_end_stream();
        if let Some(meter) = &mut self.meter {
            meter.record(received.and_then(Frame::data_ref), is_complete);
        }
        Poll::Ready(match self.admission.as_ref().and_then(Admission::refusal) {
            Some(problem) => Some(Err(Refused(problem).into())),
            None => frame.map(|frame| frame.map_err(Into::into)),
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(B::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_default(B::size_hint)
    }
}

impl<B: RequestBody> Drop for IncomingBody<B> {
    fn drop(&mut self) {
        let is_coming = |body: &B| self.is_sending && !body.is_end_stream();
        if let Some(body) = self.body.take().filter(is_coming)
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(discard(body));
        }
    }
}

/// Reads the next chunk. Returns `None` at the end of the body.
///
/// # Errors
///
/// `request_timeout` if the body makes no progress, `malformed_body` if it ends early or is malformed,
/// `unauthorized` if its token has ended.
async fn next_chunk(
    body: &mut impl RequestBody,
    progress: &mut ProgressDeadline,
) -> Result<Option<Bytes>, Rejection> {
    loop {
        let mut frame = body.frame();
        // Bytes that are already available need no timer.
        let frame = match futures_util::poll!(&mut frame) {
            Poll::Ready(frame) => frame,
            Poll::Pending => timeout_at(progress.deadline, frame)
                .in_span(Stage::Body)
                .await
                .map_err(|_| too_slow())?,
        };
        match frame {
            Some(Ok(frame)) => {
                // Trailers are ignored.
                if let Ok(data) = frame.into_data() {
                    progress.record_bytes(data.len());
                    return Ok(Some(data));
                }
            }
            Some(Err(error)) => return Err(failed(&*error.into())),
            None => return Ok(None),
        }
    }
}

/// Reads and drops the rest of a body, within limits on size and time.
async fn discard<B: RequestBody>(mut body: B) {
    const BYTES_MAX: usize = TRANSACTION_BODY_BYTES_MAX;
    const TIMEOUT: Duration = Duration::from_secs(5);
    let mut progress = ProgressDeadline::new(TIMEOUT);
    let mut bytes = 0;
    while bytes <= BYTES_MAX
        && let Ok(Some(Ok(frame))) = timeout_at(progress.deadline, body.frame()).await
    {
        let length = frame.data_ref().map_or(0, Bytes::len);
        progress.record_bytes(length);
        bytes += length;
    }
}

/// Reads a whole body as a value, whose bytes count as in flight until the permit is dropped.
/// Each `timeout` must bring 16 KiB.
///
/// A `Content-Length` above the limit is rejected before any byte is read. Without one, the first byte above
/// the limit is. The value owns exactly its bytes and keeps no part of the connection's buffer.
pub async fn read_value(
    body: &mut impl RequestBody,
    in_flight: &Arc<InFlightBytes>,
    timeout: Duration,
) -> Result<(Value, Permit), Rejection> {
    let content_length = body.size_hint().exact();
    if content_length.is_some_and(|bytes| bytes > VALUE_BYTES_MAX as u64) {
        return Err(value_too_large(content_length));
    }
    let mut permit = in_flight.empty_permit();
    let mut progress = ProgressDeadline::new(timeout);

    // A small body usually arrives in one chunk, together with its head.
    let Some(first) = next_chunk(body, &mut progress).await? else {
        // An ended body must not be polled again.
        return Ok((Value::default(), permit));
    };
    reserve(&mut permit, &first)?;
    if content_length == Some(first.len() as u64) {
        return Ok((Value::copy_from(&first)?, permit));
    }

    let content_length = content_length
        .and_then(|bytes| usize::try_from(bytes).ok())
        .unwrap_or_default();
    let mut bytes = Vec::with_capacity(
        content_length.clamp(first.len(), INITIAL_CAPACITY_MAX.max(first.len())),
    );
    bytes.extend_from_slice(&first);
    drop(first);
    while let Some(chunk) = next_chunk(body, &mut progress).await? {
        if bytes.len() + chunk.len() > VALUE_BYTES_MAX {
            return Err(value_too_large(None));
        }
        reserve(&mut permit, &chunk)?;
        bytes.extend_from_slice(&chunk);
    }
    Ok((Value::copy_from(&bytes)?, permit))
}

/// Reads a whole body of at most `limit` bytes, which count as in flight until the permit is dropped. Each
/// `timeout` must bring 16 KiB. `too_large` gets the declared length of a longer body.
pub async fn read_bytes(
    body: &mut impl RequestBody,
    in_flight: &Arc<InFlightBytes>,
    timeout: Duration,
    limit: u64,
    too_large: impl FnOnce(Option<u64>) -> Rejection,
) -> Result<(Vec<u8>, Permit), Rejection> {
    let content_length = body.size_hint().exact();
    if content_length.is_some_and(|bytes| bytes > limit) {
        return Err(too_large(content_length));
    }
    let mut permit = in_flight.empty_permit();
    let mut progress = ProgressDeadline::new(timeout);
    let mut bytes = Vec::new();
    while let Some(chunk) = next_chunk(body, &mut progress).await? {
        if (bytes.len() + chunk.len()) as u64 > limit {
            return Err(too_large(None));
        }
        reserve(&mut permit, &chunk)?;
        bytes.extend_from_slice(&chunk);
    }
    // The booking counts no spare capacity.
    bytes.shrink_to_fit();
    Ok((bytes, permit))
}

/// Reads a body with options or with one integer, like [`read_bytes`].
pub async fn read_small(
    body: &mut impl RequestBody,
    in_flight: &Arc<InFlightBytes>,
    timeout: Duration,
) -> Result<(Vec<u8>, Permit), Rejection> {
    let too_large = |actual| {
        let detail = format!(
            "The body of this request may have at most {SMALL_BODY_BYTES_MAX} bytes. This request changed nothing."
        );
        let problem = Problem::new(ErrorCode::ValueTooLarge, detail);
        problem.with_limit(SMALL_BODY_BYTES_MAX, actual).into()
    };
    read_bytes(
        body,
        in_flight,
        timeout,
        SMALL_BODY_BYTES_MAX as u64,
        too_large,
    )
    .await
}

fn reserve(permit: &mut Permit, chunk: &Bytes) -> Result<(), Rejection> {
    Ok(permit.grow_upload(chunk.len() as u64)?)
}

/// Status 503 for a body that exceeds the limit of bytes in flight.
pub fn overloaded() -> Rejection {
    Rejection::new(
        ErrorCode::Overloaded,
        "The server has too many bytes in flight, or too little memory for this request. This request changed \
         nothing. Try again in a moment, or send fewer and smaller requests.",
    )
    .with_reason(trandb_common::Reason::InFlightFull)
}

impl From<NoRoom> for Rejection {
    fn from(reason: NoRoom) -> Self {
        match reason {
            NoRoom::Full => overloaded(),
            NoRoom::Ceiling => Rejection::new(
                ErrorCode::MemoryFull,
                "The server is too near its memory ceiling for a request of this size. This request changed nothing. \
                 Send smaller requests, delete keys, or give the server more memory.",
            ),
            NoRoom::ShardDown => trandb_database::Error::ShardUnavailable.into(),
        }
    }
}

fn too_slow() -> Rejection {
    Rejection::new(
        ErrorCode::RequestTimeout,
        "The body arrived too slowly. This request changed nothing.",
    )
}

fn failed(error: &(dyn Error + 'static)) -> Rejection {
    // The router wraps the errors of a body.
    let mut causes = iter::successors(Some(error), |&error| error.source());
    if let Some(Refused(problem)) = causes.find_map(|cause| cause.downcast_ref::<Refused>()) {
        return problem.clone().into();
    }
    Rejection::new(
        ErrorCode::MalformedBody,
        format!("The body ended early or is malformed ({error}). This request changed nothing."),
    )
}

#[cfg(test)]
mod tests {
    use futures_util::{StreamExt as _, stream};
    use http_body_util::StreamBody;

    use super::*;

    /// Reads a body of `length` bytes in chunks, one after each pause.
    async fn read_slowly(
        chunk: usize,
        pause: Duration,
        length: usize,
    ) -> Result<(Value, Permit), Rejection> {
        let chunks = stream::iter(0..length / chunk).then(move |_| async move {
            tokio::time::sleep(pause).await;
            Ok::<_, !>(Frame::data(Bytes::from(vec![b'x'; chunk])))
        });
        let mut body = IncomingBody::new(StreamBody::new(Box::pin(chunks)), false);
        let in_flight = InFlightBytes::new(u64::MAX);
        read_value(&mut body, &in_flight, Duration::from_secs(30)).await
    }

    #[tokio::test(start_paused = true)]
    async fn slow_but_steady_upload_succeeds() {
        let chunk = 10_000;
        // 100 kB/s takes longer than the timeout.
        let upload = read_slowly(chunk, Duration::from_millis(100), 4_000_000).await;
        assert_eq!(upload.expect("steady progress").0.len(), 4_000_000);
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_upload_times_out() {
        for (chunk, pause) in [(10, 1), (1_000_000, 31)] {
            let begun = Instant::now();
            let read = read_slowly(chunk, Duration::from_secs(pause), 2_000_000).await;
            assert!(read.is_err(), "{chunk} bytes every {pause} s");
            assert!(begun.elapsed() < Duration::from_secs(61));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn earlier_progress_buys_no_time() {
        let timeout = Duration::from_secs(30);
        let mut progress = ProgressDeadline::new(timeout);
        progress.record_bytes(PROGRESS_BYTES);
        let deadline = progress.deadline;
        tokio::time::sleep(timeout / 2).await;
        progress.record_bytes(PROGRESS_BYTES - 1);
        assert_eq!(progress.deadline, deadline);
        progress.record_bytes(1);
        assert_eq!(progress.deadline, deadline + timeout / 2);
    }

    #[tokio::test(start_paused = true)]
    async fn each_timeout_needs_16_kib() {
        for (chunk, succeeds) in [(16_384, true), (16_383, false)] {
            let read = read_slowly(chunk, Duration::from_secs(29), 10 * chunk).await;
            assert_eq!(read.is_ok(), succeeds, "{chunk}");
        }
    }

    /// Unlike hyper's, many bodies panic if they are polled after their end.
    #[tokio::test]
    async fn ended_body_is_not_polled_again() {
        let nothing = stream::unfold((), |()| async { None::<(Result<_, !>, ())> });
        let body = StreamBody::new(Box::pin(
            nothing.map(|frame| frame.map(Frame::<Bytes>::data)),
        ));
        let mut body = IncomingBody::new(body, false);
        let in_flight = InFlightBytes::new(0);
        let upload = read_value(&mut body, &in_flight, Duration::from_secs(1)).await;
        assert!(upload.expect("read").0.is_empty());
    }
}

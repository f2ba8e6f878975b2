//! The stream that hyper reads from: the connection without its simple requests.
//!
//! Input is read into hyper's buffer first, even if it is answered here. Only input that can be neither
//! answered nor handed on yet is copied: at most the bytes of one read and one incomplete head.
//!
//! Responses keep their order because hyper reads the next request only after it has written its response.
//! hyper's setting `half_close(true)` is required for this: without it, hyper also reads while a request is
//! handled.

use std::{
    io, mem,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, BytesMut};
use http::HeaderValue;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use trandb_security::TokenCache;

use super::{
    super::{READ_BUFFER_BYTES_MAX, coalesce::Coalesce, request_filter::RequestFilter},
    pending::PendingResponse,
    request::{Handled, ParsedHead},
    response::{ConnectionHeaders, RESPONSE_BYTES_MAX},
};
use crate::Service;

/// Responses per read, before the task yields to other connections.
const RESPONSES_PER_READ: usize = 128;

/// The number of responses that a pending one counts as. It may be a whole transaction that never has to wait.
const PENDING_WEIGHT: usize = 8;

/// A stream that answers simple requests and passes all others to its reader, hyper.
#[derive(Debug)]
pub(in crate::connection) struct FastPathStream<T, S> {
    inner: Coalesce<T>,
    app: S,
    filter: RequestFilter,
    tokens: TokenCache,
    /// `Keep-Alive` header for clients that request a persistent connection.
    keep_alive: Option<HeaderValue>,
    /// Input that was neither answered nor passed to hyper.
    leftover: BytesMut,
    /// Length of the part of `leftover` that is known to hold no complete head.
    incomplete: usize,
    for_hyper: ForHyper,
    /// hyper has written bytes and not flushed them since.
    has_unflushed_write: bool,
    /// hyper has got no input since the latest simple request.
    last_was_simple: bool,
    /// The response to the last request, until it is written.
    pending: Option<PendingResponse>,
}

/// The part of the following input that belongs to hyper.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ForHyper {
    /// Nothing yet: a request starts here.
    Nothing,
    /// The remaining bytes of one request.
    Bytes(u64),
    /// The rest of the connection.
    Everything,
    /// Only the end of the input. No request may run after a response with `Connection: close` (RFC 9112, section 9.6).
    End,
}

impl ForHyper {
    /// Returns how many of the next `available` bytes belong to hyper.
    fn share_of(self, available: usize) -> usize {
        match self {
            Self::Nothing | Self::End => 0,
            Self::Bytes(bytes) => available.min(usize::try_from(bytes).unwrap_or(usize::MAX)),
            Self::Everything => available,
        }
    }

    /// Returns what remains after hyper got `bytes`.
    fn after(self, bytes: usize) -> Self {
        match self {
            Self::Bytes(rest) if rest == bytes as u64 => Self::Nothing,
            Self::Bytes(rest) => Self::Bytes(rest - bytes as u64),
            other => other,
        }
    }
}

impl<T, S: Service> FastPathStream<T, S> {
    /// Passes everything to hyper if the fast path is not `enabled`, or if the client may only ask for the
    /// server's health.
    pub(in crate::connection) fn new(
        inner: Coalesce<T>,
        app: S,
        filter: RequestFilter,
        keep_alive: Option<HeaderValue>,
        enabled: bool,
    ) -> Self {
        let for_hyper = if enabled && !filter.is_health_only() {
            ForHyper::Nothing
        } else {
            ForHyper::Everything
        };
        Self {
            inner,
            app,
            filter,
            tokens: TokenCache::default(),
            keep_alive,
            leftover: BytesMut::new(),
            incomplete: 0,
            for_hyper,
            has_unflushed_write: false,
            last_was_simple: false,
            pending: None,
        }
    }

    fn count_input_for_hyper(&mut self, bytes: usize) {
        self.for_hyper = self.for_hyper.after(bytes);
        self.last_was_simple = false;
    }

    /// Returns whether the latest request was a simple one. hyper is idle then.
    pub(super) fn follows_simple_request(&self) -> bool {
        self.last_was_simple && self.for_hyper == ForHyper::Nothing
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin, S: Service> FastPathStream<T, S> {
    /// Answers the simple requests at the front of `input` and removes them from it, at most `budget` of them.
    ///
    /// Ready if the next request is incomplete or belongs to hyper; `for_hyper` tells which.
    fn poll_respond(
        &mut self,
        cx: &mut Context<'_>,
        input: &mut &[u8],
        budget: &mut usize,
    ) -> Poll<io::Result<()>> {
        // One exception to the order of reading and writing: hyper may read the next request before it has sent
        // an early error response to the previous one. A response from here would overtake it. hyper gets the
        // rest of the connection, because the input until its flush may end within a request.
        if self.for_hyper == ForHyper::Nothing && self.has_unflushed_write {
            self.for_hyper = ForHyper::Everything;
        }
        while self.for_hyper == ForHyper::Nothing && !input.is_empty() {
            match ParsedHead::parse(input) {
                ParsedHead::Partial => break,
                ParsedHead::Other(bytes) => self.for_hyper = ForHyper::Bytes(bytes),
                ParsedHead::UnknownLength => self.for_hyper = ForHyper::Everything,
                ParsedHead::Simple(request, bytes) => {
                    if *budget == 0 {
                        cx.waker().wake_by_ref();
                        return Poll::Pending;
                    }
                    *budget -= 1;
                    let output = ready!(self.inner.poll_reserve(cx, RESPONSE_BYTES_MAX))?;
                    let connection = keep_alive(self.keep_alive.as_ref(), request.wants_keep_alive);
                    let handled = if self.filter.allows_host(request.host) {
                        request.handle(&self.app, &mut self.tokens, connection, output)
                    } else {
                        Handled::No
                    };
                    if matches!(handled, Handled::No) {
                        self.for_hyper = ForHyper::Bytes(bytes as u64);
                        break;
                    }
                    self.inner.state().set_admitted();
                    self.last_was_simple = true;
                    *input = &input[bytes..];
                    if let Handled::Pending(mut pending) = handled {
                        *budget = budget.saturating_sub(PENDING_WEIGHT - 1);
                        pending.wants_keep_alive = request.wants_keep_alive;
                        self.pending = Some(pending);
                        ready!(self.poll_pending(cx))?;
                    }
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Completes the pending response, if there is one.
    fn poll_pending(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(pending) = &mut self.pending else {
            return Poll::Ready(Ok(()));
        };
        let connection = if self.inner.state().is_closing() {
            ConnectionHeaders::Close
        } else {
            keep_alive(self.keep_alive.as_ref(), pending.wants_keep_alive)
        };
        let (app, tokens, client) = (&self.app, &self.tokens, self.filter.client);
        let responded =
            ready!(pending.poll_respond(cx, app, tokens, client, &mut self.inner, connection));
        if let Some(share) = self.tokens.share().filter(|_| pending.body_bytes > 0) {
            share.charge(0, pending.body_bytes);
        }
        if pending.is_last {
            self.for_hyper = ForHyper::End;
        }
        self.pending = None;
        Poll::Ready(responded)
    }

    /// Reads into the free part of `buffer` and returns the number of bytes. 0 means that the client has
    /// finished sending, possibly within a head.
    fn poll_fill(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<usize>> {
        if self.for_hyper == ForHyper::End {
            return self.inner.poll_send_buffered(cx).map_ok(|()| 0);
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(cx, buffer))?;
        let read = buffer.filled().len() - before;
        if read == 0 {
            self.for_hyper = ForHyper::Everything;
        }
        Poll::Ready(Ok(read))
    }

    /// Processes the leftover input until `buffer` has bytes for hyper or nothing is left over.
    fn poll_leftover(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
        budget: &mut usize,
    ) -> Poll<io::Result<()>> {
        while !self.leftover.is_empty() {
            if self.for_hyper == ForHyper::Nothing
                && may_have_complete_head(&self.leftover, self.incomplete)
            {
                let mut leftover = mem::take(&mut self.leftover);
                let mut input = &leftover[..];
                let responded = self.poll_respond(cx, &mut input, budget);
                let left = input.len();
                leftover.advance(leftover.len() - left);
                self.leftover = leftover;
                self.incomplete = 0;
                ready!(responded)?;
            }
            let share = self.for_hyper.share_of(self.leftover.len());
            let share = share.min(buffer.remaining());
            if share > 0 {
                buffer.put_slice(&self.leftover[..share]);
                self.leftover.advance(share);
                self.count_input_for_hyper(share);
                break;
            }
            if self.for_hyper == ForHyper::End {
                self.leftover.clear();
            } else if self.leftover.len() >= READ_BUFFER_BYTES_MAX {
                // The head is too long: hyper rejects it.
                self.for_hyper = ForHyper::Everything;
            } else if !self.leftover.is_empty() {
                self.incomplete = self.leftover.len();
                let begin = buffer.filled().len();
                ready!(self.poll_fill(cx, buffer))?;
                self.leftover.extend_from_slice(&buffer.filled()[begin..]);
                buffer.set_filled(begin);
            }
        }
        if self.leftover.is_empty() {
            // Frees the memory, since many connections are idle.
            self.leftover = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

fn keep_alive(header: Option<&HeaderValue>, is_wanted: bool) -> ConnectionHeaders<'_> {
    header
        .filter(|_| is_wanted)
        .map_or(ConnectionHeaders::None, ConnectionHeaders::KeepAlive)
}

/// Returns whether a head may end in `input`, given that none ends in its first `incomplete` bytes. A long
/// head that arrives byte by byte is thus not parsed again for every byte.
fn may_have_complete_head(input: &[u8], incomplete: usize) -> bool {
    // An end of the head, at most "\n\r\n", may have begun in the last two known bytes.
    let new = &input[incomplete.saturating_sub(2)..];
    incomplete == 0
        || new.windows(2).any(|end| end == b"\n\n")
        || new.windows(3).any(|end| end == b"\n\r\n")
}

impl<T: AsyncRead + AsyncWrite + Unpin, S: Service> AsyncRead for FastPathStream<T, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.pending.is_some() {
            ready!(this.poll_pending(cx))?;
        }
        let begin = buffer.filled().len();
        let mut budget = RESPONSES_PER_READ;
        loop {
            if !this.leftover.is_empty() {
                ready!(this.poll_leftover(cx, buffer, &mut budget))?;
                if buffer.filled().len() > begin {
                    return Poll::Ready(Ok(()));
                }
            }
            let read = ready!(this.poll_fill(cx, buffer))?;
            let mut input = &buffer.filled()[begin..];
            let responded = this.poll_respond(cx, &mut input, &mut budget);
            let left = input.len();
            let share = this.for_hyper.share_of(left);
            if left == read && share == read {
                // All of the input is for hyper, and already in place; or the input has ended.
                this.count_input_for_hyper(share);
                return Poll::Ready(Ok(()));
            }
            this.leftover.extend_from_slice(input);
            buffer.set_filled(begin);
            ready!(responded)?;
        }
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin, S: Service> AsyncWrite for FastPathStream<T, S> {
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
        self.has_unflushed_write = true;
        Pin::new(&mut self.inner).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.inner).poll_flush(cx))?;
        self.has_unflushed_write = false;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_pending(cx))?;
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
    use tokio_test::{assert_pending, assert_ready_ok, task::spawn};
    use trandb_access::TokenEntry;
    use trandb_security::Tokens;

    use super::{super::tests::WithoutHandlers, *};
    use crate::connection::state::ConnectionState;

    pub(in super::super) const GET: &str = "GET /keys/a HTTP/1.1\r\nhost: h\r\n\r\n";
    pub(in super::super) const DELETE: &str = "DELETE /keys/a HTTP/1.1\r\n\r\n";

    /// The client's end, and what hyper would have.
    pub(in super::super) fn connection()
    -> (DuplexStream, FastPathStream<DuplexStream, WithoutHandlers>) {
        let (client, server) = duplex(64 * 1024);
        let server = Coalesce::new(server, ConnectionState::default());
        let filter = RequestFilter::new(&[]);
        (
            client,
            FastPathStream::new(server, WithoutHandlers::new(), filter, None, true),
        )
    }

    pub(in super::super) fn put(value: &str) -> String {
        let length = value.len();
        format!("PUT /keys/a HTTP/1.1\r\nhost: h\r\ncontent-length: {length}\r\n\r\n{value}")
    }

    /// What hyper gets from its next read; `None` if it has to wait.
    fn read(server: &mut FastPathStream<DuplexStream, WithoutHandlers>) -> Option<String> {
        // As hyper's.
        let mut buffer = [0; 8192];
        let mut read = spawn(server.read(&mut buffer));
        let Poll::Ready(read) = read.poll() else {
            return None;
        };
        let length = read.expect("the client is there");
        Some(String::from_utf8_lossy(&buffer[..length]).into_owned())
    }

    pub(in super::super) async fn responses(client: &mut DuplexStream) -> Vec<String> {
        let mut buffer = [0; 4096];
        let length = client.read(&mut buffer).await.expect("answered");
        let text = String::from_utf8_lossy(&buffer[..length]).into_owned();
        text.split("HTTP/1.1 ").skip(1).map(str::to_owned).collect()
    }

    #[tokio::test]
    async fn simple_requests_never_reach_hyper() {
        let (mut client, mut server) = connection();
        let requests = [put("one"), GET.to_owned(), put("two"), GET.to_owned()].concat();
        let (first, second) = requests.split_at(requests.len() / 3);
        for part in [first, second] {
            client.write_all(part.as_bytes()).await.expect("sent");
            assert_eq!(read(&mut server), None);
        }
        let responses = responses(&mut client).await;
        assert_eq!(responses.len(), 4, "{responses:?}");
        assert!(responses[1].ends_with("\r\n\r\none"), "{responses:?}");
        assert!(responses[3].ends_with("\r\n\r\ntwo"), "{responses:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn slowed_token_waits_for_its_turns() {
        let (mut client, mut server) = connection();
        let entry = |name| TokenEntry {
            admin: true,
            ..TokenEntry::new(name, name)
        };
        server.app.access.tokens = Some(Tokens::fixed(vec![entry("a"), entry("b")]));
        let principal = server
            .app
            .access
            .identify(Some(&HeaderValue::from_static("Bearer a")));
        // A little more than one request a second.
        principal
            .share()
            .expect("two names")
            .set_pace(Some(9_000.0));
        let requests = [&put("one"), GET, GET]
            .concat()
            .replace("host:", "authorization: Bearer a\r\nhost:");
        client.write_all(requests.as_bytes()).await.expect("sent");
        for _ in 0..3 {
            assert_eq!(read(&mut server), None);
            assert_eq!(responses(&mut client).await.len(), 1);
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
    }

    #[tokio::test]
    async fn no_request_follows_a_closing_response() {
        let write = put("one").replace("host:", &format!("idempotency-key: {:032}\r\nhost:", 1));
        for next in [write.as_str(), &put("two"), GET, DELETE, &GET[..5]] {
            let (mut client, mut server) = connection();
            server.inner.state().begin_close();
            let requests = [&write, next].concat();
            client.write_all(requests.as_bytes()).await.expect("sent");
            assert_eq!(read(&mut server).as_deref(), Some(""), "{next}");
            assert_eq!(responses(&mut client).await.len(), 1, "{next}");
        }
    }

    #[tokio::test]
    async fn unavailable_shard_ends_the_connection_and_overload_does_not() {
        for (id, ends) in [(1, false), (2, true)] {
            let (mut client, mut server) = connection();
            let write = put("one").replace("host:", &format!("idempotency-key: {id:032}\r\nhost:"));
            client.write_all(write.as_bytes()).await.expect("sent");
            assert_eq!(read(&mut server).as_deref(), ends.then_some(""));
            let response = responses(&mut client).await.remove(0);
            assert_eq!(response.contains("connection: close"), ends, "{response}");
        }
    }

    #[tokio::test]
    async fn transaction_needs_an_unmetered_token_with_its_rights() {
        let commit =
            "POST /transactions HTTP/1.1\r\nhost: h\r\ncontent-type: application/json\r\n\r\n";
        let write = put("one").replace("host:", &format!("idempotency-key: {:032}\r\nhost:", 1));
        let admin = |name| TokenEntry {
            admin: true,
            ..TokenEntry::new(name, name)
        };
        let reader = || TokenEntry {
            read: vec![String::new()].into(),
            ..TokenEntry::new("a", "a")
        };
        // The service refuses each write as overloaded, and each commit as forbidden.
        for (tokens, request, answer) in [
            (vec![admin("a")], write.as_str(), Some("overloaded")),
            (vec![reader()], &write, None),
            (vec![reader()], commit, Some("insufficient_scope")),
            (vec![TokenEntry::new("a", "a")], commit, None),
            (vec![admin("b")], commit, None),
            (vec![admin("a"), admin("b")], commit, None),
        ] {
            let (mut client, mut server) = connection();
            server.app.access.tokens = Some(Tokens::fixed(tokens));
            let request = request.replace("host:", "authorization: Bearer a\r\nhost:");
            client.write_all(request.as_bytes()).await.expect("sent");
            assert_eq!(read(&mut server), answer.is_none().then_some(request));
            if let Some(answer) = answer {
                assert!(responses(&mut client).await[0].contains(answer), "{answer}");
            }
        }
    }

    #[tokio::test]
    async fn hyper_gets_other_requests_one_by_one() {
        let (mut client, mut server) = connection();
        let long = put(&"x".repeat(9_000));
        let requests = [&put("one"), DELETE, DELETE, GET, &long, GET].concat();
        client.write_all(requests.as_bytes()).await.expect("sent");
        assert_eq!(read(&mut server).as_deref(), Some(DELETE));
        assert_eq!(read(&mut server).as_deref(), Some(DELETE));
        // The GET is answered here. No DELETE was carried out, so it still finds "one".
        let mut got = String::new();
        while got.len() < long.len() {
            got += &read(&mut server).expect("the long one");
        }
        assert_eq!(got, long);
        assert_eq!(read(&mut server), None);
        assert_eq!(responses(&mut client).await.len(), 3);
    }

    #[tokio::test]
    async fn responses_keep_their_order_after_hyper() {
        let (mut client, mut server) = connection();
        let requests = [&put("one"), DELETE, GET].concat();
        client.write_all(requests.as_bytes()).await.expect("sent");
        assert_eq!(read(&mut server).as_deref(), Some(DELETE));
        assert_ready_ok!(spawn(server.write(b"a part of its response")).poll());
        assert_eq!(read(&mut server).as_deref(), Some(GET));
    }

    #[tokio::test]
    async fn requests_wait_while_responses_are_unread() {
        let (mut client, mut server) = connection();
        let value = "x".repeat(5_000);
        client
            .write_all(put(&value).as_bytes())
            .await
            .expect("sent");
        assert_eq!(read(&mut server), None);
        // More responses than the connection holds.
        let requests = GET.repeat(100);
        client.write_all(requests.as_bytes()).await.expect("sent");
        assert_eq!(read(&mut server), None);
        assert_pending!(spawn(server.read(&mut [0; 4096])).poll());
        assert!(server.leftover.len() > GET.len(), "unread requests wait");
        let mut received = 0;
        while received < 100 * value.len() {
            received += client
                .read(&mut vec![0; 64 * 1024])
                .await
                .expect("answered");
            assert_eq!(read(&mut server), None);
        }
        assert!(server.leftover.is_empty());
    }

    #[tokio::test]
    async fn long_head_goes_to_hyper_alone() {
        let (mut client, mut server) = connection();
        let long = format!(
            "GET /keys/a HTTP/1.1\r\nhost: h\r\nx: {}\r\n\r\n",
            "y".repeat(30_000)
        );
        for part in [&long, &put("one")] {
            client.write_all(part.as_bytes()).await.expect("sent");
        }
        let mut got = String::new();
        while let Some(part) = read(&mut server) {
            got += &part;
        }
        assert!(got == long, "{} bytes", got.len());
        assert_eq!(responses(&mut client).await.len(), 1);
    }

    #[tokio::test]
    async fn pipelined_requests_yield_to_other_tasks() {
        let (mut client, mut server) = connection();
        client.write_all(put("one").as_bytes()).await.expect("sent");
        let requests = GET.repeat(2 * RESPONSES_PER_READ);
        client.write_all(requests.as_bytes()).await.expect("sent");
        let mut buffer = [0; 8192];
        let mut reading = spawn(server.read(&mut buffer));
        let mut polls = 0;
        loop {
            assert_pending!(reading.poll());
            polls += 1;
            if !reading.is_woken() {
                break;
            }
        }
        assert!(polls >= 3, "{polls}");
        drop(reading);
        let mut received = String::new();
        while received.matches("\r\n\r\none").count() < 2 * RESPONSES_PER_READ {
            let length = client.read(&mut buffer).await.expect("answered");
            received += &String::from_utf8_lossy(&buffer[..length]);
        }
    }

    #[tokio::test]
    async fn pipelined_transactions_yield_as_often_as_in_hyper() {
        let (mut client, mut server) = connection();
        let commit =
            "POST /transactions HTTP/1.1\r\nhost: h\r\ncontent-type: application/json\r\n\r\n";
        let requests = commit.repeat(20);
        client.write_all(requests.as_bytes()).await.expect("sent");
        assert_eq!(read(&mut server), None);
        assert_eq!(server.leftover.len(), (20 - 16) * commit.len());
    }

    #[test]
    fn head_is_reparsed_only_after_blank_line() {
        let head = b"GET / HTTP/1.1\r\na: b\r\n\r\n";
        for known in 2..head.len() {
            assert!(may_have_complete_head(head, known), "{known}");
            assert!(
                !may_have_complete_head(&head[..known], known - 1),
                "{known}"
            );
        }
        assert!(may_have_complete_head(b"GET / HTTP/1.1\n\n", 15));
    }

    #[tokio::test]
    async fn eof_follows_unparsed_input() {
        let (mut client, mut server) = connection();
        client
            .write_all(format!("{GET}GET /ke").as_bytes())
            .await
            .expect("sent");
        client.shutdown().await.expect("finished");
        // The key has no value: the fast path sends no 404, so hyper gets the request.
        assert_eq!(read(&mut server).as_deref(), Some(GET));
        assert_eq!(read(&mut server).as_deref(), Some("GET /ke"));
        assert_eq!(read(&mut server).as_deref(), Some(""));
    }
}

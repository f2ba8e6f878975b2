//! A watch that begins at the id of a snapshot, or with the present keys. It resumes after each interruption.

use std::{sync::Arc, time::Duration};

use futures_util::StreamExt as _;
use http::StatusCode;
use serde_json::Value as Json;
use tokio::time::sleep;
use trandb_client::{BodyStream, Change};
use trandb_common::wire::watch::ChangeSet;

use crate::{
    faults::network::Backend,
    watched::{
        Moment, Timeline,
        calls::{END_KEY, PREFIX},
        exchange::{Exchange, request},
    },
};

const RECONNECT_DELAY: Duration = Duration::from_millis(100);

pub(super) struct Follower<D> {
    exchange: Arc<Exchange<D>>,
    /// The last id. `None` until all present keys have come.
    cursor: Option<String>,
    stream: Option<BodyStream>,
    /// The beginning of an event.
    unparsed: String,
    present: Vec<Change>,
    events: Vec<Vec<Change>>,
}

impl<D: Backend> Follower<D> {
    pub(super) fn new(exchange: Arc<Exchange<D>>, cursor: Option<String>) -> Self {
        Self {
            exchange,
            cursor,
            stream: None,
            unparsed: String::new(),
            present: Vec::new(),
            events: Vec::new(),
        }
    }

    /// Reads up to `synced`. Returns the beginning of the request that got so far, and its keys.
    pub(super) async fn synchronize(
        &mut self,
        timeline: &Timeline,
    ) -> Result<(Moment, Vec<Change>), String> {
        let mut invoked = timeline.now();
        while self.cursor.is_none() {
            if self.stream.is_none() {
                invoked = timeline.now();
            }
            self.advance().await?;
        }
        Ok((invoked, std::mem::take(&mut self.present)))
    }

    /// Collects the events up to the last transaction.
    pub(super) async fn follow(mut self) -> Result<Vec<Vec<Change>>, String> {
        let is_last = |event: &Vec<Change>| event.iter().any(|one| one.key.as_str() == END_KEY);
        loop {
            if let Some(last) = self.events.iter().position(is_last) {
                self.events.truncate(last + 1);
                return Ok(self.events);
            }
            self.advance().await?;
        }
    }

    /// Connects, or reads one chunk.
    async fn advance(&mut self) -> Result<(), String> {
        let Some(stream) = &mut self.stream else {
            return self.connect().await;
        };
        let Some(Ok(chunk)) = stream.next().await else {
            self.stream = None;
            sleep(RECONNECT_DELAY).await;
            return Ok(());
        };
        self.unparsed += str::from_utf8(&chunk).expect("ASCII");
        while let Some(end) = self.unparsed.find("\n\n") {
            let event: String = self.unparsed.drain(..end + 2).collect();
            self.take_event(&event)?;
        }
        Ok(())
    }

    async fn connect(&mut self) -> Result<(), String> {
        self.unparsed.clear();
        self.present.clear();
        // A browser resumes with the same query, so `initial` has no effect beside an id.
        let mut target = format!("/watch?prefix={PREFIX}&initial=true");
        target.extend(self.cursor.iter().map(|id| format!("&after={id}")));
        let response = self.exchange.open(request("GET", &target, &Json::Null));
        let response = response.await.map(http::Response::into_parts);
        match response.map(|(head, body)| (head.status, body)) {
            Some((StatusCode::OK, body)) => self.stream = Some(body),
            None | Some((StatusCode::SERVICE_UNAVAILABLE, _)) => sleep(RECONNECT_DELAY).await,
            Some((status, _)) => return Err(format!("a watch is refused: {status} for {target}")),
        }
        Ok(())
    }

    fn take_event(&mut self, event: &str) -> Result<(), String> {
        let field = |name| event.lines().find_map(|line| line.strip_prefix(name));
        let changes = || {
            let set: ChangeSet =
                serde_json::from_str(field("data: ").unwrap_or_default()).expect("changes");
            set.changes
        };
        let id = field("id: ").map(str::to_owned);
        match (field("event: "), self.cursor.is_some(), id.is_some()) {
            (None, false, false) => self.present.extend(changes()),
            (None, true, true) => self.events.push(changes()),
            (Some("ready" | "lost"), false, false)
            | (Some("synced"), false, true)
            | (Some("ready" | "heartbeat"), true, true) => {}
            _ => return Err(format!("an event is out of place: {event:.500}")),
        }
        self.cursor = id;
        Ok(())
    }
}

//! Opens snapshots, reads them in all ways at random nodes, and ends them.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use fastrand::Rng;
use http::{Response, StatusCode, header::ETAG};
use serde_json::{Value as Json, json};
use tokio::time::sleep;
use trandb_client::Change;
use trandb_common::path::encode;

use super::{Read, Route, Snapshot, follower::Follower};
use crate::{
    counts::Tally,
    faults::network::Backend,
    watched::{
        Moment, Timeline,
        calls::PREFIX,
        exchange::{Exchange, json_of, request, text},
        model::{CLOCK_ERROR, CLUSTER_CLOCK_ERROR, CLUSTER_LATENESS},
        ranges::{
            ACCOUNTS, DAYS, Record,
            calls::{ITEM_COUNT, ITEMS},
        },
    },
};

const SNAPSHOTS_PER_READER: usize = 4;
const READS_PER_SNAPSHOT: usize = 5;

/// The time to live of a snapshot that is left to expire, and of one that is deleted.
const SHORT_TTL: Duration = Duration::from_secs(1);
const LONG_TTL: Duration = Duration::from_hours(1);

pub(super) struct Reader<'a, D> {
    pub(super) exchange: Arc<Exchange<D>>,
    pub(super) rng: Rng,
    pub(super) timeline: &'a Timeline,
    pub(super) is_cluster: bool,
    pub(super) tally: &'a Tally,
}

/// An open snapshot.
struct Handle {
    id: String,
    prefix: &'static str,
    /// The time before which it must not have ended.
    lasts_until: Duration,
    /// The time from which it must have ended.
    ended_by: Duration,
}

impl<D: Backend> Reader<'_, D> {
    pub(super) async fn run(mut self) -> Result<Vec<Snapshot>, String> {
        let (mut snapshots, mut handles) = (Vec::new(), Vec::new());
        for _ in 0..SNAPSHOTS_PER_READER {
            self.pause().await;
            if self.rng.u8(..4) == 0 {
                snapshots.push(self.watch_with_present_keys().await?);
            } else if let Some((snapshot, handle)) = self.open().await? {
                handles.push((snapshots.len(), handle));
                snapshots.push(snapshot);
            }
            // Snapshots overlap, and end in any order.
            self.rng.shuffle(&mut handles);
            for (index, handle) in &handles {
                self.read(handle, &mut snapshots[*index].reads).await?;
            }
            if let Some((_, handle)) = handles.pop_if(|_| self.rng.bool()) {
                self.delete(handle).await?;
            }
        }
        for (index, handle) in handles {
            let left = handle.ended_by.saturating_sub(self.timeline.now().time);
            if left < LONG_TTL / 2 {
                sleep(left).await;
            }
            self.read(&handle, &mut snapshots[index].reads).await?;
            self.delete(handle).await?;
        }
        Ok(snapshots)
    }

    /// Waits for whole tenths of a second, like the writers.
    async fn pause(&mut self) {
        let now = self.timeline.now().time.subsec_millis();
        sleep(Duration::from_millis(
            (100 * self.rng.u32(1..4) - now % 100).into(),
        ))
        .await;
    }

    fn opening(&self, invoked: Moment) -> Record {
        Record {
            completed: Some(self.timeline.now()),
            ..Record::new(Json::Null, invoked)
        }
    }

    async fn watch_with_present_keys(&mut self) -> Result<Snapshot, String> {
        let mut follower = Follower::new(Arc::clone(&self.exchange), None);
        let (invoked, present) = follower.synchronize(self.timeline).await?;
        let row = |put: Change| {
            let value = put.value().unwrap_or_default();
            json!({"key": put.key, "version": put.version, "text": String::from_utf8_lossy(&value)})
        };
        let read = Read {
            route: Route::Present,
            selection: json!({"prefix": PREFIX}),
            response: json!({"values": present.into_iter().map(row).collect::<Json>()}),
        };
        Ok(Snapshot {
            prefix: PREFIX,
            opening: self.opening(invoked),
            reads: vec![read],
            follower: tokio::spawn(follower.follow()),
        })
    }

    async fn open(&mut self) -> Result<Option<(Snapshot, Handle)>, String> {
        let prefix = [PREFIX, PREFIX, PREFIX, ITEMS, ACCOUNTS][self.rng.usize(..5)];
        let ttl = [SHORT_TTL, LONG_TTL, LONG_TTL][self.rng.usize(..3)];
        let body = json!({"prefix": prefix, "ttl": ttl.as_secs()});
        let invoked = self.timeline.now();
        let Some(response) = self.send("POST", "/snapshots", &body).await else {
            return Ok(None);
        };
        let (opening, opened) = (self.opening(invoked), json_of(&response));
        if response.status() != StatusCode::OK {
            return Err(format!("an unexpected response: {opened}"));
        }
        // A shard notices the end with its next command, which comes at least once a second.
        let (early, late) = if self.is_cluster {
            (CLUSTER_CLOCK_ERROR, CLUSTER_LATENESS)
        } else {
            (CLOCK_ERROR, Duration::from_secs(2))
        };
        let handle = Handle {
            id: text(&opened["snapshot"]).to_owned(),
            prefix,
            lasts_until: (invoked.time + ttl).saturating_sub(early),
            ended_by: self.timeline.now().time + ttl + late,
        };
        let cursor = text(&opened["watch"]).to_owned();
        let follower = Follower::new(Arc::clone(&self.exchange), Some(cursor));
        let snapshot = Snapshot {
            prefix,
            opening,
            reads: Vec::new(),
            follower: tokio::spawn(follower.follow()),
        };
        Ok(Some((snapshot, handle)))
    }

    /// Deletes a snapshot, and checks that no shard serves it any longer.
    async fn delete(&mut self, mut handle: Handle) -> Result<(), String> {
        let target = format!("/snapshots/{}", handle.id);
        let response = loop {
            match self.send("DELETE", &target, &Json::Null).await {
                Some(response) => break response,
                None => self.pause().await,
            }
        };
        if response.status() != StatusCode::NO_CONTENT {
            return Err(format!("an unexpected response: {response:?}"));
        }
        // A snapshot that expires does so in each shard at a moment of its own.
        if self.timeline.now().time < handle.lasts_until {
            (handle.lasts_until, handle.ended_by) = (Duration::ZERO, Duration::ZERO);
            for _ in 0..READS_PER_SNAPSHOT {
                let selection = json!({"key": self.draw_key(handle.prefix)});
                self.get(&handle, Route::Key, &selection).await?;
            }
        }
        Ok(())
    }

    /// Sends a request. Returns `None` if it has met a fault.
    async fn send(&self, method: &str, target: &str, body: &Json) -> Option<Response<Bytes>> {
        let response = self.exchange.send(request(method, target, body)).await;
        response.filter(|response| response.status() != StatusCode::SERVICE_UNAVAILABLE)
    }

    fn draw_key(&mut self, prefix: &str) -> String {
        if prefix == ACCOUNTS || (prefix == PREFIX && self.rng.bool()) {
            format!("{ACCOUNTS}{}", self.rng.u8(..4))
        } else {
            format!("{ITEMS}{}", self.rng.u8(..ITEM_COUNT))
        }
    }

    fn draw_selection(&mut self, route: Route, prefix: &str) -> Json {
        if matches!(route, Route::Key | Route::Values) {
            return json!({"key": self.draw_key(prefix)});
        }
        let inner = [ITEMS, ACCOUNTS, DAYS[0], prefix, prefix, prefix][self.rng.usize(..6)];
        let mut range = json!({"prefix": if inner.starts_with(prefix) { inner } else { prefix }});
        for bound in ["start", "after", "end"] {
            if self.rng.u8(..6) == 0 {
                range[bound] = json!(self.draw_key(prefix));
            }
        }
        if route != Route::Count {
            range["limit"] = json!(self.rng.u8(1..=8));
            range["reverse"] = json!(self.rng.bool());
        }
        range
    }

    /// Reads some keys and ranges, the latter up to their last page.
    async fn read(&mut self, handle: &Handle, reads: &mut Vec<Read>) -> Result<(), String> {
        use Route::{Count, Key, Listing, Page, Values};
        for _ in 0..READS_PER_SNAPSHOT {
            let route = [Page, Page, Listing, Count, Values, Key][self.rng.usize(..6)];
            let mut selection = self.draw_selection(route, handle.prefix);
            while let Some(response) = self.get(handle, route, &selection).await? {
                let next = response["next"].clone();
                reads.push(Read {
                    route,
                    selection: selection.clone(),
                    response,
                });
                if next.is_null() {
                    break;
                }
                selection["after"] = next;
            }
        }
        Ok(())
    }

    /// Sends one read. Returns `None` after a fault, and if the snapshot is rightly gone.
    async fn get(
        &mut self,
        handle: &Handle,
        route: Route,
        selection: &Json,
    ) -> Result<Option<Json>, String> {
        let mut fields = selection.as_object().cloned().unwrap_or_default();
        if selection["prefix"] == handle.prefix && self.rng.bool() {
            fields.remove("prefix");
        }
        let mut target = match route {
            Route::Key => format!(
                "/keys/{}",
                encode(text(&fields.remove("key").unwrap_or_default()))
            ),
            Route::Listing => "/keys".to_owned(),
            Route::Count => "/count".to_owned(),
            _ => "/values".to_owned(),
        };
        target.extend(["?snapshot=", &handle.id]);
        let parameter = |(name, value)| format!("&{name}={value}").replace('"', "");
        target.extend(fields.iter().map(parameter));
        let invoked = self.timeline.now().time;
        let Some(response) = self.send("GET", &target, &Json::Null).await else {
            return Ok(None);
        };
        let body = json_of(&response);
        let found = match (response.status(), text(&body["reason"])) {
            (StatusCode::OK, _) if route == Route::Key => {
                let tag = response.headers()[ETAG].to_str().expect("a version");
                let (version, value) = (tag.trim_matches('"'), response.body());
                let value = String::from_utf8_lossy(value);
                json!({"values": [{"key": selection["key"], "version": version, "text": value}]})
            }
            (StatusCode::NOT_FOUND, _) if route == Route::Key => json!({"values": []}),
            (StatusCode::OK, _) => body,
            (StatusCode::GONE, "snapshot_lost") if self.is_cluster => {
                self.tally.count("snapshot lost");
                return Ok(None);
            }
            (StatusCode::GONE, "snapshot_ended") => {
                self.tally.count("snapshot ended");
                let is_early = self.timeline.now().time < handle.lasts_until;
                let anomaly = is_early.then(|| format!("a snapshot has ended early: {target}"));
                return anomaly.map_or(Ok(None), Err);
            }
            _ => return Err(format!("an unexpected response: {body} for {target}")),
        };
        if invoked >= handle.ended_by {
            return Err(format!("a snapshot is read after its end: {target}"));
        }
        Ok(Some(found))
    }
}

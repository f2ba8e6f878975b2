//! The cluster map as it is sent and stored.
//!
//! The fields of later protocol versions follow the original ones, up to the last field that is in use. So a map that uses
//! nothing new has the bytes that earlier releases expect.

use std::num::NonZeroU8;

use super::ClusterMap;

/// Stands in place of the number of replicas, which is never 0. All later fields up to the leader zone then
/// follow, whether in use or not.
const ALL_FIELDS: u8 = 0;

impl ClusterMap {
    /// Encodes the map.
    pub fn encode(&self) -> Vec<u8> {
        if !self.timelines.is_empty() {
            let later = (
                self.replicas,
                &self.resharding,
                &self.partitioning,
                &self.leader_zone,
                &self.timelines,
            );
            let encoded = postcard::to_stdvec(&(self, &self.departing, ALL_FIELDS, later));
            return encoded.expect("a map can always be encoded");
        }
        let Self {
            departing,
            partitioning,
            leader_zone,
            ..
        } = self;
        let encoded = match (self.replicas, &self.resharding) {
            (replicas, resharding) if !leader_zone.is_empty() => postcard::to_stdvec(&(
                self,
                departing,
                ALL_FIELDS,
                (replicas, resharding, partitioning, leader_zone),
            )),
            (Some(replicas), Some(resharding)) if !partitioning.is_empty() => {
                postcard::to_stdvec(&(self, departing, replicas, resharding, partitioning))
            }
            (Some(replicas), Some(resharding)) => {
                postcard::to_stdvec(&(self, departing, replicas, resharding))
            }
            (Some(replicas), None) => postcard::to_stdvec(&(self, departing, replicas)),
            (None, _) if departing.is_empty() => postcard::to_stdvec(self),
            (None, _) => postcard::to_stdvec(&(self, departing)),
        };
        encoded.expect("a map can always be encoded")
    }

    /// Decodes the result of [`encode`](Self::encode).
    pub fn decode(bytes: &[u8]) -> Result<Self, postcard::Error> {
        let (mut map, mut rest): (Self, _) = postcard::take_from_bytes(bytes)?;
        if !rest.is_empty() {
            (map.departing, rest) = postcard::take_from_bytes(rest)?;
        }
        match rest {
            [] => {}
            [ALL_FIELDS, fields @ ..] => {
                (
                    (
                        map.replicas,
                        map.resharding,
                        map.partitioning,
                        map.leader_zone,
                    ),
                    rest,
                ) = postcard::take_from_bytes(fields)?;
                if !rest.is_empty() {
                    map.timelines = postcard::from_bytes(rest)?;
                }
                return Ok(map);
            }
            [replicas, later @ ..] => (map.replicas, rest) = (NonZeroU8::new(*replicas), later),
        }
        if !rest.is_empty() {
            let resharding;
            (resharding, rest) = postcard::take_from_bytes(rest)?;
            map.resharding = Some(resharding);
        }
        if !rest.is_empty() {
            map.partitioning = postcard::from_bytes(rest)?;
        }
        Ok(map)
    }
}

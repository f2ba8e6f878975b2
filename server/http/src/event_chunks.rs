//! The chunks of a stream of events, within the limit of bodies in flight.

use std::sync::Arc;

use bytes::Bytes;
use trandb_database::ceiling::Counted;

use crate::in_flight::InFlightBytes;

/// Larger chunks count as in flight. Smaller ones are bounded by the number of connections.
const UNCOUNTED_BYTES_MAX: usize = 32 * 1024;

const EVENT_END: &[u8] = b"\n\n";

/// The part of some events that may be sent.
#[derive(Debug)]
pub enum Chunk {
    /// All events.
    Whole(Bytes),
    /// The first events, which need no room. The stream must end after them, and its client resumes from there.
    Last(Bytes),
}

impl Chunk {
    /// Makes a chunk of the events in `text`. With `has_room` the stream has waited for its room. Returns `None` if not
    /// even the first event may be sent.
    pub fn new(in_flight: &Arc<InFlightBytes>, text: Vec<u8>, has_room: bool) -> Option<Self> {
        if text.len() <= UNCOUNTED_BYTES_MAX {
            return Some(Self::Whole(text.into()));
        }
        if has_room || in_flight.has_room_for_streams() {
            let permit = in_flight.force_acquire(text.len() as u64);
            return Some(Self::Whole(Bytes::from_owner(Counted(text, permit))));
        }
        let mut windows = text[..UNCOUNTED_BYTES_MAX].windows(EVENT_END.len());
        let end = windows.rposition(|window| window == EVENT_END)? + EVENT_END.len();
        Some(Self::Last(Bytes::copy_from_slice(&text[..end])))
    }
}

//! The bytes of a segment, in format 1. All numbers are little-endian.
//!
//! ```text
//! segment   header of 64 bytes, then frames, each aligned to 8 bytes, then zeros
//! header    magic (16 bytes), number u64, salt u64, XXH3 u64 of the bytes before it
//! frame     XXH3 u64 of the rest of the header, XXH3 u64 of the payload, position u64,
//!           synced u64, length u32, continued u32, kind u32, payload
//! payload   records (kind 0) or the streams' table (kind 1)
//! record    length u32, stream u64, content; it may continue in the next frame
//! table     log start u64, then for each stream: stream u64, released u64, has snapshot u8
//! ```
//!
//! *Position* counts the bytes of all records before the frame. *Synced* is the offset in this segment
//! up to which the disk had confirmed all bytes when the frame was written: damage before it cannot
//! be an unfinished write. *Continued* counts the payload's first bytes that belong to a record begun
//! in an earlier frame.
//!
//! The checksums of a frame are seeded with the segment's random salt and the frame's offset, so
//! that neither a displaced frame nor a value that a client chose is ever taken for one.

use twox_hash::XxHash3_64;

pub(super) const MAGIC: &[u8; 16] = b"trandb journal 1";

/// Offset of the first frame.
pub(super) const SEGMENT_HEADER: usize = 64;

pub(super) const FRAME_HEADER: usize = 44;

pub(super) const RECORD_HEADER: usize = 12;

/// Identity of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    pub(super) number: u64,
    pub(super) salt: u64,
}

impl SegmentHeader {
    pub(super) fn encode(&self) -> [u8; SEGMENT_HEADER] {
        let mut bytes = [0; SEGMENT_HEADER];
        bytes[..16].copy_from_slice(MAGIC);
        bytes[16..24].copy_from_slice(&self.number.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.salt.to_le_bytes());
        let checksum = XxHash3_64::oneshot(&bytes[..32]);
        bytes[32..40].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let bytes = bytes.get(..SEGMENT_HEADER)?;
        let header = Self {
            number: u64_at(bytes, 16),
            salt: u64_at(bytes, 24),
        };
        (header.encode() == bytes).then_some(header)
    }

    fn seed(&self, offset: usize) -> u64 {
        self.salt.wrapping_add(offset as u64)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FrameKind {
    Records,
    Table,
}

/// The header of a frame, without its checksums.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FrameHeader {
    pub(super) position: u64,
    pub(super) synced: u64,
    pub(super) length: u32,
    pub(super) continued: u32,
    pub(super) kind: FrameKind,
}

impl FrameHeader {
    /// Fills in the header at the beginning of `frame`, whose payload is complete.
    pub(super) fn write(&self, segment: &SegmentHeader, offset: usize, frame: &mut [u8]) {
        let seed = segment.seed(offset);
        let (header, payload) = frame.split_at_mut(FRAME_HEADER);
        let checksum = XxHash3_64::oneshot_with_seed(seed, payload);
        header[8..16].copy_from_slice(&checksum.to_le_bytes());
        header[16..24].copy_from_slice(&self.position.to_le_bytes());
        header[24..32].copy_from_slice(&self.synced.to_le_bytes());
        header[32..36].copy_from_slice(&self.length.to_le_bytes());
        header[36..40].copy_from_slice(&self.continued.to_le_bytes());
        header[40..44].copy_from_slice(&(self.kind as u32).to_le_bytes());
        let checksum = XxHash3_64::oneshot_with_seed(seed, &header[8..]);
        header[..8].copy_from_slice(&checksum.to_le_bytes());
    }

    /// Reads the header of the `frame` at `offset` of a segment. `None` if it is invalid, whatever its payload.
    pub(super) fn read(segment: &SegmentHeader, offset: usize, frame: &[u8]) -> Option<Self> {
        let header = frame.get(..FRAME_HEADER)?;
        let checksum = XxHash3_64::oneshot_with_seed(segment.seed(offset), &header[8..]);
        if u64_at(header, 0) != checksum {
            return None;
        }
        Some(Self {
            position: u64_at(header, 16),
            synced: u64_at(header, 24),
            length: u32_at(header, 32),
            continued: u32_at(header, 36),
            kind: match u32_at(header, 40) {
                0 => FrameKind::Records,
                1 => FrameKind::Table,
                _ => return None,
            },
        })
    }

    /// Returns the payload. `None` if it is invalid.
    pub(super) fn payload<'a>(
        &self,
        segment: &SegmentHeader,
        offset: usize,
        frame: &'a [u8],
    ) -> Option<&'a [u8]> {
        let payload = frame.get(FRAME_HEADER..FRAME_HEADER + self.length as usize)?;
        let checksum = XxHash3_64::oneshot_with_seed(segment.seed(offset), payload);
        (u64_at(frame, 8) == checksum).then_some(payload)
    }
}

/// Returns where the frame after one at `offset` begins.
pub(super) fn next_frame(offset: usize, length: usize) -> usize {
    (offset + FRAME_HEADER + length).next_multiple_of(8)
}

/// The header of a record: the length of its content, and its stream.
pub(super) fn record_header(length: u32, stream: u64) -> [u8; RECORD_HEADER] {
    let mut header = [0; RECORD_HEADER];
    header[..4].copy_from_slice(&length.to_le_bytes());
    header[4..].copy_from_slice(&stream.to_le_bytes());
    header
}

/// Returns the length of the record at the beginning of `bytes`, with its header, and its stream.
/// `None` if the header is incomplete.
pub(super) fn read_record_header(bytes: &[u8]) -> Option<(usize, u64)> {
    let header = bytes.get(..RECORD_HEADER)?;
    Some((
        RECORD_HEADER + u32_at(header, 0) as usize,
        u64_at(header, 4),
    ))
}

pub(super) fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(bytes[offset..offset + 8].try_into().expect("8 bytes"))
}

fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(bytes[offset..offset + 4].try_into().expect("4 bytes"))
}

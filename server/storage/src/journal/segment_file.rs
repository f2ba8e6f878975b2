//! Reads the frames of one segment. It holds only a window of the file, since a load has little memory to spare.

use std::{io, ops::Range};

use super::format::{FRAME_HEADER, FrameHeader, SEGMENT_HEADER, SegmentHeader};
use crate::disk::DiskFile;

/// The least size of a read, in bytes.
const WINDOW_BYTES: usize = 256 << 10;

/// An open segment.
pub(super) struct SegmentFile {
    pub(super) header: SegmentHeader,
    pub(super) size: usize,
    file: Box<dyn DiskFile>,
    /// The bytes from `window_offset` on.
    window: Vec<u8>,
    window_offset: usize,
}

impl SegmentFile {
    /// Returns `None` unless the file has the header of the segment `number`.
    pub(super) fn open(file: Box<dyn DiskFile>, number: u64) -> io::Result<Option<Self>> {
        let mut segment = Self {
            header: SegmentHeader { number, salt: 0 },
            size: usize::try_from(file.size()?).map_err(io::Error::other)?,
            file,
            window: Vec::new(),
            window_offset: 0,
        };
        let header = SegmentHeader::decode(segment.read(0..SEGMENT_HEADER)?);
        let header = header.filter(|header| header.number == number);
        Ok(header.map(|header| Self { header, ..segment }))
    }

    /// Returns the bytes of `range`, as far as the file has them.
    pub(super) fn read(&mut self, range: Range<usize>) -> io::Result<&[u8]> {
        let (begin, end) = (range.start.min(self.size), range.end.min(self.size));
        if begin < self.window_offset || end > self.window_offset + self.window.len() {
            self.window = Vec::new();
            let mut window = vec![0; (end - begin).max(WINDOW_BYTES).min(self.size - begin)];
            let read = self.file.read_at(begin as u64, &mut window)?;
            window.truncate(read);
            (self.window, self.window_offset) = (window, begin);
        }
        let rest = &self.window[begin - self.window_offset..];
        Ok(&rest[..rest.len().min(end - begin)])
    }

    /// Returns the frame at `offset` with its payload, if it is valid.
    pub(super) fn frame(&mut self, offset: usize) -> io::Result<Option<(FrameHeader, &[u8])>> {
        let (segment, begin) = (self.header, offset + FRAME_HEADER);
        let Some(header) = FrameHeader::read(&segment, offset, self.read(offset..begin)?) else {
            return Ok(None);
        };
        let frame = self.read(offset..begin + header.length as usize)?;
        Ok(Some(header).zip(header.payload(&segment, offset, frame)))
    }

    /// Frees a window that a large frame has needed.
    pub(super) fn shrink(&mut self) {
        if self.window.len() > WINDOW_BYTES {
            self.window = Vec::new();
        }
    }
}

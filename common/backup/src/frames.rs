//! Compressed frames with chained checksums. The crate's documentation has their layout.

use std::{
    fmt,
    io::{Read as _, Write as _},
};

use flate2::{Compression, bufread::DeflateDecoder, write::DeflateEncoder};
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{DeserializeOwned, Error as _, SeqAccess, Visitor},
};
use twox_hash::XxHash3_64;

use crate::invalid::InvalidBackup;

const HEADER_BYTES: usize = 12;

/// Decodes a list whose items have a `weight` of at most `most` together. An item of a few bytes takes far more in memory.
pub(crate) fn bounded<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
    most: usize,
    weight: fn(&T) -> usize,
) -> Result<Vec<T>, D::Error> {
    struct List<T>(usize, fn(&T) -> usize);

    impl<'de, T: Deserialize<'de>> Visitor<'de> for List<T> {
        type Value = Vec<T>;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(formatter, "at most {} items", self.0)
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<T>, A::Error> {
            let (mut items, mut weight) = (Vec::new(), 0);
            while let Some(item) = list.next_element()? {
                weight += self.1(&item);
                if weight > self.0 {
                    return Err(A::Error::invalid_length(weight, &self));
                }
                items.push(item);
            }
            Ok(items)
        }
    }

    deserializer.deserialize_seq(List(most, weight))
}

/// Encodes the frames of one file.
#[derive(Debug, Default)]
pub(crate) struct FrameWriter {
    checksum: u64,
}

impl FrameWriter {
    pub(crate) fn encode(&mut self, frame: &impl Serialize) -> Vec<u8> {
        let plain = postcard::to_vec(frame).expect("writing to memory never fails");
        let mut deflate = DeflateEncoder::new(Vec::new(), Compression::fast());
        let payload = deflate.write_all(&plain).and_then(|()| deflate.finish());
        let payload = payload.expect("writing to memory never fails");
        let length = u32::try_from(payload.len()).expect("a frame has less than 4 GiB");
        self.checksum = XxHash3_64::oneshot_with_seed(self.checksum, &payload);
        [
            &length.to_le_bytes()[..],
            &self.checksum.to_le_bytes(),
            &payload,
        ]
        .concat()
    }
}

/// Decodes and verifies the frames of one file as its bytes arrive.
#[derive(Debug, Default)]
pub(crate) struct FrameReader {
    /// The bytes from `offset` on.
    pending: Vec<u8>,
    offset: u64,
    /// The checksum of the frame before `offset`.
    checksum: u64,
}

impl FrameReader {
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.pending.extend_from_slice(bytes);
    }

    /// The bytes that are not decoded yet.
    pub(crate) fn pending(&self) -> &[u8] {
        &self.pending
    }

    /// The number of bytes that are decoded.
    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// The defect of a file that ends with the bytes pushed so far.
    pub(crate) fn incomplete(&self) -> InvalidBackup {
        InvalidBackup::Incomplete(self.offset + self.pending.len() as u64)
    }

    /// Returns the writer that continues the file at [`offset`](Self::offset).
    pub(crate) fn to_writer(&self) -> FrameWriter {
        FrameWriter {
            checksum: self.checksum,
        }
    }

    /// Returns the next frame, or `None` if more bytes are needed. Its payload has at most `bytes_max`, compressed or
    /// not. An error consumes nothing.
    pub(crate) fn next<F: DeserializeOwned>(
        &mut self,
        bytes_max: usize,
    ) -> Result<Option<F>, InvalidBackup> {
        let damaged = InvalidBackup::Damaged(self.offset);
        let Some((header, rest)) = self.pending.split_first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        let (length, stored) = header.split_at(size_of::<u32>());
        let length = u32::from_le_bytes(length.try_into().expect("4 bytes")) as usize;
        if length > bytes_max {
            return Err(damaged);
        }
        let Some(payload) = rest.get(..length) else {
            return Ok(None);
        };
        let checksum = XxHash3_64::oneshot_with_seed(self.checksum, payload);
        if checksum.to_le_bytes() != stored {
            return Err(damaged);
        }
        let mut plain = Vec::new();
        let mut inflate = DeflateDecoder::new(payload).take(bytes_max as u64);
        inflate.read_to_end(&mut plain).map_err(|_| damaged)?;
        let frame = postcard::from_bytes(&plain).map_err(|_| damaged)?;
        self.checksum = checksum;
        self.consume(HEADER_BYTES + length);
        Ok(Some(frame))
    }

    pub(crate) fn consume(&mut self, bytes: usize) {
        self.pending.drain(..bytes);
        self.offset += bytes as u64;
    }
}

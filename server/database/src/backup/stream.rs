//! A backup as the bytes of a file.

use std::future::ready;

use futures_util::{Stream, StreamExt as _, stream};
use trandb_backup::Encoder;

use super::reader::BackupError;
use crate::{backup::BackupReader, shards::Shards, task::run_blocking};

/// Encodes a backup that was taken at `taken_at_ms`. Reads a block only when the previous one is consumed.
/// After an error the file lacks its end, which every reader notices.
pub fn encode<S: Shards>(
    reader: BackupReader<S>,
    taken_at_ms: u64,
) -> impl Stream<Item = Result<Vec<u8>, BackupError>> + Send {
    let (encoder, header) = Encoder::begin(taken_at_ms);
    let frames = stream::try_unfold(Some((reader, encoder)), |state| async move {
        let Some((mut reader, mut encoder)) = state else {
            return Ok(None);
        };
        let Some(block) = reader.next_block().await? else {
            return Ok(Some((encoder.end(), None)));
        };
        // Compression takes milliseconds, which other requests must not wait for.
        let (frame, encoder) = run_blocking(move || (encoder.block(block), encoder)).await;
        Ok(Some((frame, Some((reader, encoder)))))
    });
    stream::once(ready(Ok(header))).chain(frames)
}

//! A file of an archive's changes with any damage: a reader gets only the first batches that were written.

use arbitrary::{Arbitrary, Unstructured};
use trandb_backup::changes::{Batch, Change, Decoder, Encoder, Position, Start, Transaction};
use trandb_common::{Key, Value};

/// A key by its number, its value or none, and its deadline.
type Write<'a> = (u8, Option<&'a [u8]>, Option<u64>);

#[derive(Debug, Arbitrary)]
struct Input<'a> {
    /// The number of bytes that arrive at a time.
    piece: u8,
    damage: Damage<'a>,
    /// The time and the writes of one transaction for each batch.
    batches: Vec<(u64, Vec<Write<'a>>)>,
}

#[derive(Debug, Arbitrary)]
enum Damage<'a> {
    None,
    Cut(u16),
    Flip(u16, u8),
    Remove(u16, u8),
    Insert(u16, &'a [u8]),
}

impl Damage<'_> {
    fn apply(&self, file: &mut Vec<u8>) {
        let length = file.len();
        let place = |at: u16| usize::from(at) % length;
        match *self {
            Self::None => {}
            Self::Cut(at) => file.truncate(place(at)),
            Self::Flip(at, bits) => file[place(at)] ^= bits,
            Self::Remove(at, count) => {
                drop(file.drain(place(at)..length.min(place(at) + usize::from(count))));
            }
            Self::Insert(at, bytes) => {
                drop(file.splice(place(at)..place(at), bytes.iter().copied()));
            }
        }
    }
}

/// Writes a file, damages it, reads it in pieces, and repairs it.
pub fn changes_file(data: &[u8]) {
    // The bytes themselves are a file too.
    let _ = read(data, data.len().max(1));
    let Ok(input) = Input::arbitrary_take_rest(Unstructured::new(data)) else {
        return;
    };
    let batches: Vec<_> = input.batches.iter().map(to_batch).collect();
    let (mut encoder, mut intact) = Encoder::begin(Start::default());
    for batch in &batches {
        intact.extend(encoder.batch(batch.clone()));
    }
    intact.extend(encoder.end());
    let mut file = intact.clone();
    input.damage.apply(&mut file);

    let (decoder, found, is_whole) = read(&file, usize::from(input.piece) + 1);
    assert!(batches.starts_with(&found), "a batch that was not written");
    assert!(is_whole || file != intact, "an intact file is refused");
    assert!(
        !is_whole || found == batches,
        "a file that lacks a batch counts as whole"
    );
    if decoder.start().is_some() {
        let (length, ending) = decoder.repair();
        file.truncate(length.try_into().expect("a short file"));
        file.extend(ending);
        let (_, repaired, is_whole) = read(&file, file.len());
        assert!(
            is_whole && repaired == found,
            "a repair changes the batches"
        );
    }
}

fn to_batch((time, writes): &(u64, Vec<Write<'_>>)) -> Batch {
    let to_change = |(key, value, deadline): &Write<'_>| {
        let change = match (value, deadline) {
            (Some(value), _) => {
                Change::Put(Value::copy_from(value).expect("a short value"), *deadline)
            }
            (None, Some(_)) => Change::Deadline(*deadline),
            (None, None) => Change::Delete,
        };
        (Key::new(&format!("k{key}")).expect("a legal key"), change)
    };
    let transaction = Transaction {
        time: *time,
        changes: writes.iter().map(to_change).collect(),
    };
    Batch {
        transactions: vec![transaction],
        end: Position {
            time: *time,
            ..Position::default()
        },
    }
}

/// Returns the decoder, the batches before the first defect, and whether the file is whole.
fn read(file: &[u8], piece: usize) -> (Decoder, Vec<Batch>, bool) {
    let (mut decoder, mut batches) = (Decoder::default(), Vec::new());
    for bytes in file.chunks(piece) {
        decoder.push(bytes);
        loop {
            match decoder.next_batch() {
                Ok(Some(batch)) => batches.push(batch),
                Ok(None) => break,
                Err(_) => return (decoder, batches, false),
            }
        }
    }
    let is_whole = decoder.finish().is_ok();
    (decoder, batches, is_whole)
}

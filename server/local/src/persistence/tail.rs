//! The end of a shard's log: the position that must be durable before a reply may leave the server.

use trandb_database::shards::ShardError;
use trandb_engine::{LogTime, ReadReply, Refusal, Reply, Shard};
use trandb_storage::Position;

/// The end of the log of one shard.
///
/// A read returns at once if the value that it found is durable. A position for each key would cost
/// as much memory as small keys. The counters of the versions tell it almost as well, since most
/// records write newer versions than all records before them.
#[derive(Debug, Default)]
pub(crate) struct LogTail {
    /// The position after the shard's last record.
    end: Position,
    /// The values of all versions with a lower counter are durable.
    durable_below: u64,
    /// The counter that replaces `durable_below` once the log is durable up to the position.
    next: (u64, Position),
    /// The shard's log time, if no record has it yet.
    pub(super) unlogged_clock: Option<LogTime>,
}

impl LogTail {
    /// Creates the tail of a shard whose log is durable.
    pub(crate) fn new(shard: &Shard) -> Self {
        let durable_below = shard.counter() + 1;
        Self {
            durable_below,
            next: (durable_below, Position::default()),
            ..Self::default()
        }
    }

    /// Registers a record that ends at `end`. The shard's latest version was `latest` before it, and
    /// the record may have written versions from `first_written` on. The log is durable up to
    /// `durable`.
    pub(super) fn advance(
        &mut self,
        end: Position,
        latest: u64,
        first_written: u64,
        durable: Position,
    ) {
        if self.next.1 <= durable {
            self.durable_below = self.next.0;
            self.next = (latest + 1, self.end);
        }
        self.durable_below = self.durable_below.min(first_written);
        self.next.0 = self.next.0.min(first_written);
        self.end = end;
    }

    /// Returns the position of everything that the shard contains. Listings and absent keys need
    /// it.
    pub(crate) fn end(&self) -> Position {
        self.end
    }

    /// Returns the position that the value with the version `counter` needs.
    fn position_of(&self, counter: u64) -> Position {
        if counter < self.durable_below {
            Position::default()
        } else if counter < self.next.0 {
            self.next.1
        } else {
            self.end
        }
    }

    /// Returns the position that the reply to a read needs.
    pub(crate) fn position_of_read(&self, reply: &ReadReply) -> Position {
        match reply {
            ReadReply::Done(Some(found)) | ReadReply::Expiring(found, _) => {
                self.position_of(found.version.counter)
            }
            ReadReply::Done(None) => self.end,
            ReadReply::Locked(_) => Position::default(),
        }
    }

    /// Returns the position that the reply to the latest command needs. Replies to the commands of
    /// transactions need none, because no client sees them.
    pub(crate) fn position_of_reply(&self, reply: &Result<Reply, ShardError>) -> Position {
        match reply {
            Ok(
                Reply::Written(_)
                | Reply::Updated(_)
                | Reply::Refused(Refusal::Inapplicable { .. } | Refusal::Claim(_))
                | Reply::Deleted
                | Reply::ConditionFailed(None),
            ) => self.end,
            Ok(Reply::ConditionFailed(Some(version))) => self.position_of(version.counter),
            _ => Position::default(),
        }
    }
}

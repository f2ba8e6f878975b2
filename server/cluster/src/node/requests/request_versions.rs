//! The version of the protocol that each request to a shard needs.

use trandb_database::protocol::{self, ProtocolVersion, operations_added_in};
use trandb_engine::{Command, Query, SessionQuery, SessionStep, SplitCommand, ViewRead, ViewStep};

use super::shard_request::ShardRequest;

impl ShardRequest {
    /// The version of the protocol that has added this request; `None` if every version has it.
    pub(crate) fn added_in(&self) -> Option<ProtocolVersion> {
        match self {
            Self::Query(query) if **query == Query::Claims => Some(protocol::CLAIMS),
            Self::Execute(Command::Split(step))
                if matches!(**step, SplitCommand::ImportWithClaims(..)) =>
            {
                Some(protocol::CLAIMS)
            }
            _ if self.needs_partitions() => Some(protocol::PARTITIONS),
            Self::Execute(Command::Accounted(..) | Command::Noted(..))
            | Self::ExecuteGated {
                command: Command::Noted(..),
                ..
            } => Some(protocol::NODE_BUDGETS),
            Self::Execute(Command::Split(step))
                if matches!(**step, SplitCommand::ImportWithNotes(..)) =>
            {
                Some(protocol::NODE_BUDGETS)
            }
            Self::Execute(Command::View(view)) if matches!(view.step, ViewStep::Extend(_)) => {
                Some(protocol::LISTED_HOLDERS)
            }
            Self::Execute(Command::Write(write)) if write.mutation.keeps_ttl() => {
                Some(protocol::KEEPING_PUTS)
            }
            Self::Query(query) if lists_folders(query) => Some(protocol::FOLDERS),
            Self::Query(query) if lists_holders(query) => Some(protocol::LISTED_HOLDERS),
            Self::Query(query) if asks_for_outlines(query) => Some(protocol::OUTLINES),
            Self::Query(query) if matches!(**query, Query::Measure { .. }) => {
                Some(protocol::NODE_BUDGETS)
            }
            Self::ExecuteGated { .. } => Some(protocol::GATES),
            Self::Execute(Command::Backup(_)) | Self::BackupPage { .. } => Some(protocol::BACKUPS),
            Self::Execute(Command::Batch(_)) | Self::ReadBatch(_) => Some(protocol::BATCHES),
            Self::Execute(Command::LogChangesAndDeadlines { .. }) => Some(protocol::CURRENT_RANGES),
            Self::Query(query) if matches!(**query, Query::PreparedWriters(_)) => {
                Some(protocol::CURRENT_RANGES)
            }
            Self::Execute(Command::Prepare(prepare)) => operations_added_in(&prepare.part),
            Self::Execute(Command::Commit(commit)) => operations_added_in(&commit.part),
            Self::Query(query)
                if matches!(**query, Query::Observe { .. } | Query::Confirm { .. }) =>
            {
                Some(protocol::OPTIMISTIC_READS)
            }
            Self::Query(query) if matches!(**query, Query::ChangesUnder { .. }) => {
                Some(protocol::FILTERED_CHANGES)
            }
            Self::Execute(Command::LogFullChanges { .. }) => Some(protocol::FULL_CHANGES),
            Self::Query(query) if asks_for_true_ttls(query) => Some(protocol::TRUE_TTLS),
            Self::Query(query) if matches!(**query, Query::Expiries(_)) => {
                Some(protocol::KEPT_KEYS)
            }
            Self::Execute(Command::View(view))
                if matches!(view.step, ViewStep::LockWithAge { .. }) =>
            {
                Some(protocol::KEPT_KEYS)
            }
            Self::Execute(Command::Split(_)) => Some(protocol::SPLITS),
            Self::Query(query) if **query == Query::Leftovers => Some(protocol::SPLITS),
            Self::Execute(Command::View(_)) => Some(protocol::SNAPSHOTS),
            Self::Query(query) if matches!(**query, Query::View(..)) => Some(protocol::SNAPSHOTS),
            Self::Execute(Command::Session(_)) => Some(protocol::SESSIONS),
            Self::Query(query) if matches!(**query, Query::Sessions(_)) => Some(protocol::SESSIONS),
            Self::Query(query) if matches!(&**query, Query::PredicateBlocker(_, all) if all.has_sessions()) => {
                Some(protocol::SESSIONS)
            }
            Self::Execute(Command::Extended(one, _)) => Some(protocol::extension_added_in(one)),
            Self::Query(query)
                if matches!(
                    **query,
                    Query::ObserveRanges { .. }
                        | Query::ConfirmRanges { .. }
                        | Query::PredicateBlocker(..)
                ) =>
            {
                Some(protocol::PREDICATES)
            }
            Self::Execute(Command::Resolve(_)) => Some(protocol::BUDGETED_ABORTS),
            Self::Execute(Command::Enqueue { .. } | Command::Dequeue { .. }) => {
                Some(protocol::LOCK_QUEUES)
            }
            Self::Query(query) if matches!(**query, Query::Blocker(_)) => {
                Some(protocol::LOCK_QUEUES)
            }
            Self::Execute(
                Command::Write(_)
                | Command::Expire { .. }
                | Command::LogChanges { .. }
                | Command::Stamped(..),
            )
            | Self::List(_)
            | Self::Query(_) => Some(protocol::KEY_FEATURES),
            _ => None,
        }
    }

    fn needs_partitions(&self) -> bool {
        match self {
            Self::Execute(Command::Split(step)) => matches!(**step, SplitCommand::Partitioned(..)),
            Self::Execute(Command::Session(session)) => {
                matches!(session.step, SessionStep::OpenLocal(_))
            }
            Self::Query(query) => matches!(
                **query,
                Query::OwnChanges { .. } | Query::Sessions(SessionQuery::IsLocal(_))
            ),
            _ => false,
        }
    }
}

fn lists_holders(query: &Query) -> bool {
    matches!(
        query,
        Query::Views | Query::Sessions(SessionQuery::Deadlines { .. } | SessionQuery::Sizes(_))
    )
}

fn asks_for_true_ttls(query: &Query) -> bool {
    matches!(
        query,
        Query::SkippedTime | Query::Sessions(SessionQuery::List(_) | SessionQuery::Renewals(_))
    )
}

fn lists_folders(query: &Query) -> bool {
    match query {
        Query::View(_, read) => matches!(**read, ViewRead::Folders(..)),
        query => matches!(query, Query::Folders(_)),
    }
}

fn asks_for_outlines(query: &Query) -> bool {
    match query {
        Query::View(_, read) => matches!(**read, ViewRead::Outline(..)),
        query => matches!(query, Query::OutlineRanges { .. }),
    }
}

//! The reasons why a mirror cannot begin or go on.

use trandb_client::Key;

use crate::digest::keys;

/// A refusal of a mirror. None of them has changed a key of the target.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MirrorError {
    /// Both endpoints lead to one database.
    #[error("the source and the target are the same database")]
    SameDatabase,
    /// The target does not know claims.
    #[error(
        "the target is too old to refuse the writes of clients: upgrade all its nodes, and start again. \
         `trandb mirror promote` without --source works before the upgrade too"
    )]
    TargetTooOld,
    /// The target has this key, and no state.
    #[error(
        "the target is no mirror, and has the key {0:?}: check --to, or choose a --prefix without keys there"
    )]
    NotEmpty(Key),
    /// The target's state is not readable.
    #[error("the key trandb/mirror of the target is not the state of a mirror")]
    UnknownState,
    /// The target mirrors this other prefix.
    #[error(
        "the target mirrors the prefix {0:?}: name that with --prefix, or end that mirror with `trandb mirror promote`"
    )]
    OtherPrefix(String),
    /// The source still has its data, but has dropped changes that the mirror lacks.
    #[error(
        "GAP: the source no longer has the changes that the mirror lacks. The mirror keeps its moment. --start-over \
         replaces its keys with the present ones of the source"
    )]
    Gap,
    /// The source may have lost data, for this reason.
    #[error(
        "GAP: {0}. The mirror keeps its moment, which may be the last copy of that data: save it with `trandb backup`, \
         or switch over with `trandb mirror promote`"
    )]
    SourceLostData(&'static str),
    /// The source is a mirror whose times to live are not the true ones.
    #[error(
        "the source is a mirror of an earlier release, whose keys do not show their times to live: upgrade it and its \
         mirror process, wait until that has corrected them, and start again"
    )]
    SourcePostpones,
    /// A copy would delete or overwrite keys that may exist nowhere else.
    #[error(
        "starting over would delete {} of the target and overwrite {}, which may be their last copy: {why}. Save \
         them with `trandb backup`. To go on then, run this with --start-over --confirm {code}",
        keys(*deleted),
        keys(*overwritten)
    )]
    Unconfirmed {
        /// The reason why the keys may exist nowhere else.
        why: &'static str,
        /// The number of keys that the source lacks.
        deleted: u64,
        /// The number of the other keys.
        overwritten: u64,
        /// The confirmation. It is valid until a key of the target is written, is deleted or expires.
        code: String,
        /// Whether another code was given, which the expiry of a key may have made invalid.
        may_have_expired: bool,
    },
    /// Too much has changed during a copy.
    #[error(
        "more than 1 GiB of keys has changed during the copy: begin when the source is less busy"
    )]
    TooBusy,
    /// Another process has taken the target over.
    #[error(
        "another process mirrors into the target, and keeps changing its state: stop that `trandb mirror` first"
    )]
    Overtaken,
    /// A promotion has begun or is complete.
    #[error(
        "the target is promoted, so it is no mirror any more. If the promotion is unfinished, only some keys expire until \
         `trandb mirror promote` completes it. To make it a mirror again, run `trandb mirror` with --start-over"
    )]
    Promoted,
    /// The database has no state.
    #[error("this database is no mirror, or is promoted already")]
    NoMirror,
    /// The target is not yet a complete copy of the source.
    #[error(
        "the keys of the mirror are not those of one moment: it is in the middle of a copy or of a large transaction, or \
         its source is incomplete"
    )]
    Incomplete,
    /// The target may lack keys, or have the writes of clients, for this reason.
    #[error(
        "the mirror may differ from its source: {0}. `trandb mirror --start-over` copies all keys again, and \
         `trandb mirror promote --yes` keeps them as they are"
    )]
    Diverged(&'static str),
}

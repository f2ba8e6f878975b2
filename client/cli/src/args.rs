//! The command line: the commands and their help. The options of each command stand beside its code.
//!
//! Invalid arguments (an illegal key, version or endpoint) are refused before anything is sent,
//! with clap's exit code 2.
//!
//! Tests: at the end of this file and in `tests/it/usage.rs`.

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use crate::{
    commands::{
        backup, bank,
        certs::Certs,
        claim,
        cluster::{self, replicas, reshard, shrink},
        completions, doctor, export, import, keys, lock, mirror, ranges, session, shell,
        slow::Slow,
        snapshot,
        token::TokenCommand,
        txn, updates, verify, watch,
    },
    help,
    options::{
        global::{Global, parse_endpoints},
        ineffective,
    },
};

const AFTER_HELP: &str = "\
Exit codes:
    0  done
    1  the key has no value; verify: an anomaly
    2  the command line is not understood; verify: no verdict
    3  a condition failed (--if-version, --if-absent, --session, --no-wait, check): nothing is written
    4  the request is illegal or not permitted: nothing is written; --json gives a code or a reason
    5  the server is unreachable or busy, retry later: nothing is written
    6  the outcome is unknown: read the key before you write it again
    7  a local file, standard input or output cannot be read or written
    8  bank: the total has changed
    9  doctor: the database has problems
   10  lock, elect: the lock was lost, and the command was ended; under them: the write was refused
  127  lock, elect: the command was not found
  130  interrupted by Ctrl-C (after SIGTERM the code is 143)
  141  the output pipe was closed by its reader

Examples:
  trandb put user/1 Ada                      prints the new version
  trandb get user/1
  trandb txn <<< 'check user/1 absent
  put user/1 Ada'                            writes only if the check holds
  trandb put --if-version e1-2f user/1 Grace
  trandb export user/ --output users.jsonl
  trandb --endpoint 10.0.0.2:8080 import users.jsonl";

/// Read and write the keys of a TranDB database, and administer the database
#[derive(Debug, Parser)]
#[command(name = "trandb", version = env!("PROGRAM_VERSION"), after_long_help = AFTER_HELP)]
#[command(max_term_width = help::WIDTH_MAX)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Arguments {
    /// Parses the command line and the environment. Ends the process if they are not understood.
    pub(crate) fn read() -> Self {
        let program = || help::with_groups(Self::command());
        let matches = trandb_settings::parse(program(), std::env::args_os());
        let matches =
            matches.unwrap_or_else(|error| help::with_equivalent(error, program()).exit());
        let arguments = ineffective::refuse(&Self::command(), &matches)
            .and_then(|()| Self::from_arg_matches(&matches))
            .and_then(Self::with_endpoints);
        arguments.unwrap_or_else(|error| error.format(&mut Self::command()).exit())
    }

    /// Parses the URLs as HTTP endpoints, unless the command speaks another protocol.
    fn with_endpoints(mut self) -> Result<Self, clap::Error> {
        if matches!(&self.command, Command::Verify(options) if !options.uses_http()) {
            return Ok(self);
        }
        if self.global.has_default_endpoint() {
            self.global.credentials.default_to_admin_token();
        }
        self.global.endpoint =
            parse_endpoints("--endpoint", &self.global.urls, &self.global.credentials)?;
        if let Command::Mirror(options) = &mut self.command {
            options.parse_target()?;
        }
        Ok(self)
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Print the value of a key, or the values of a prefix
    Get(keys::Get),
    /// Print the values of several keys at one moment
    ///
    /// Each line has a key and its value, escaped and separated by a tab. If a key has no value, its line has only the
    /// key.
    GetMany(ranges::GetMany),
    /// Write a value, replacing the current one
    Put(keys::Put),
    /// Add to a decimal integer, and print the sum; a key without a value counts as 0
    Add(updates::Add),
    /// Append to a value, and print the whole value
    Append(updates::Append),
    /// Raise a key's integer value to at least a given number, and print the result
    Max(updates::Max),
    /// Print or change the time until a key expires
    Ttl(updates::TtlOptions),
    /// Delete a key, or all keys with a prefix; a key without a value is no error
    Delete(keys::Delete),
    /// List keys in byte order
    List(keys::List),
    /// Count keys
    Count(ranges::Range),
    /// Print the changes of keys as they are committed
    ///
    /// Each line has `put`, `delete` or `expire`, then the key and the value, escaped and separated by tabs. With
    /// --json, each line has all changes of one transaction, and an id that you can pass to --after later. The watch
    /// resumes automatically after a failure. Exit code 4 means that the watch was refused, or has missed changes.
    Watch(watch::Options),
    /// Open, list or close snapshots, which let many reads see the same moment
    #[command(subcommand, after_help = snapshot::AFTER_HELP)]
    Snapshot(snapshot::SnapshotCommand),
    /// Open, renew or close a session, whose keys are deleted together when it ends
    #[command(subcommand, after_help = session::AFTER_HELP)]
    Session(session::SessionCommand),
    /// Run a command while holding a lock
    #[command(after_help = lock::LOCK_HELP)]
    Lock(lock::Lock),
    /// Become the leader of an election, or print its leader
    #[command(after_help = lock::ELECT_HELP)]
    Elect(lock::Elect),
    /// Export keys and values as lines of JSON, in byte order
    ///
    /// The export reads a snapshot while writes go on. A key that expires has its remaining seconds as `ttl`.
    ///
    /// All lines are of one moment. If the token may read only a part of the prefix, the export has only that part.
    Export(export::Export),
    /// Import keys and values in the JSON format of `trandb export`
    #[command(after_help = import::AFTER_HELP)]
    Import(import::Import),
    /// Back up the database to a file, or run a continuous backup, while writes go on
    #[command(after_help = backup::AFTER_HELP)]
    Backup(backup::Backup),
    /// Restore a backup into an empty database, or repair one prefix from a backup
    ///
    /// The database may have any number of nodes and shards. The restore takes many transactions, so keep other clients
    /// away from the keys until it is complete. The keys get new versions.
    #[command(after_help = backup::RESTORE_HELP)]
    Restore(backup::Restore),
    /// Continuously copy this database into a second database, the mirror
    ///
    /// The command waits while either database is down. If you restart the command, it continues where it stopped.
    /// Clients may read the mirror. It refuses their writes to the mirrored keys until `trandb mirror promote`.
    #[command(after_help = mirror::AFTER_HELP)]
    Mirror(mirror::Mirror),
    /// List or end the claims by which mirrors and restores keep other writers away
    #[command(subcommand, after_help = claim::AFTER_HELP)]
    Claim(claim::ClaimCommand),
    /// Check, read and write many keys in one transaction
    ///
    /// Prints the new versions and the values read.
    #[command(after_help = txn::AFTER_HELP)]
    Txn(txn::Txn),
    /// Show that transactions are atomic: many clients move money between accounts
    ///
    /// Meanwhile an auditor reads all accounts in one transaction, again and again: their total
    /// must never change.
    #[command(after_help = bank::AFTER_HELP)]
    Bank(bank::Bank),
    /// Inspect and administer the cluster
    #[command(subcommand)]
    Cluster(Cluster),
    /// Examine all nodes for faults and risky settings; exit code 9 reports a problem
    ///
    /// Each finding comes with its remedy. Nothing is changed.
    Doctor(doctor::Options),
    /// Check under load that the database keeps its guarantees
    ///
    /// Clients read and write through every node, and their history is judged while they run. They
    /// use a few hundred small keys below --prefix, which are removed at the end.
    #[command(after_help = verify::AFTER_HELP)]
    Verify(verify::Options),
    /// Print the latest slow requests of a node, and where their time went
    Slow(Slow),
    /// Create tokens
    #[command(subcommand)]
    Token(TokenCommand),
    /// Create certificates for a trial of TLS; needs no server
    Certs(Certs),
    /// Run commands interactively, with history and completion of keys
    #[command(after_help = shell::AFTER_HELP)]
    Shell(shell::Options),
    /// Print the script that completes this program's arguments in bash, zsh or fish
    #[command(after_help = completions::AFTER_HELP)]
    Completions(completions::Options),
    /// Print the server's limits
    Limits,
    /// Check whether a server of --endpoint is ready; the exit code is 5 if none is
    Status,
}

impl Command {
    pub(crate) fn holds_lock(&self) -> bool {
        match self {
            Self::Lock(_) => true,
            Self::Elect(options) => options.is_candidate(),
            _ => false,
        }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Cluster {
    /// Print the members, the Raft groups, the claims and any problems
    ///
    /// Each shard is one Raft group. One more group, `members`, stores the cluster's configuration. The status is the
    /// view of the responding node. Only a group's leader knows the lag of its followers.
    ///
    /// The exit code is 5 if the responding node is not ready, a member is not up, or a node has a problem.
    Status,
    /// Print the members
    Members,
    /// Remove a member: other nodes take over its shards, then its process ends
    Remove(cluster::Remove),
    /// Remove all members except the named ones, and wait until the data has moved
    ///
    /// After exit code 0 the other nodes can be switched off. The command can be repeated. It asks
    /// each kept member at its advertised address.
    Shrink(shrink::Shrink),
    /// Change the number of replicas of each shard, and wait until the change is complete
    ///
    /// Clients are served meanwhile. A shard survives the loss of fewer than half of its replicas. The command can be
    /// repeated.
    Replicas(replicas::Replicas),
    /// Prefer the nodes of one zone as leaders, such as the zone in which the clients run
    ///
    /// The command does not wait for the leaders to move. `trandb cluster status` shows the zone and the leaders.
    LeaderZone(cluster::LeaderZone),
    /// Double the shards, once or several times, and wait until all have split
    ///
    /// Clients are served meanwhile. More shards spread the data and the load over more nodes. Shards cannot be merged
    /// again. It is safe to repeat the command.
    Reshard(reshard::Reshard),
    /// Transfer a group's leadership to a member
    ///
    /// After some seconds the cluster balances its leaders again.
    Transfer(cluster::Transfer),
    /// Continue without dead nodes, after a group has lost its majority
    ///
    /// Without --yes the command only prints its plan. Each group without a majority continues from the most complete
    /// replica that is left. Data that only the dead members had is lost, and they can only return empty.
    ///
    /// Name all nodes in --endpoint, also the dead ones. The command then refuses if a dead node still answers.
    Recover(cluster::recover::Recover),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definition_is_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn equivalents_of_foreign_commands_are_understood() {
        for (_, line) in help::EQUIVALENTS {
            let line = line.replace(['[', ']'], "").replace("AMOUNT", "1");
            let words = ["trandb"].into_iter().chain(line.split(' '));
            if let Err(error) = Arguments::try_parse_from(words) {
                panic!("{line}: {error}");
            }
        }
    }
}

//! Command-line arguments, their defaults and the help text.

use std::{path::PathBuf, time::Duration};

use bytesize::ByteSize;
use clap::{CommandFactory as _, Parser, ValueEnum, error::ErrorKind};
use trandb_checker::{
    history::{Format, Value},
    serializability::Consistency,
};

const AFTER_HELP: &str = "\
Exit codes:
    0  the history is legal: a correct database could have produced it
    1  the history is illegal
    2  no verdict: a limit was reached, nothing was checked, or the history or an argument is invalid

docs/reference/histories.md describes the formats and models.

Examples:
  trandb-check --model cas-register history.jsonl
  trandb-check --model list-append --consistency serializable --json history.edn
  zcat history.jsonl.gz | trandb-check --model kv";

/// Checks whether a correct database could have produced a recorded history
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of its own")]
#[derive(Debug, Parser)]
#[command(name = "trandb-check", version = env!("PROGRAM_VERSION"), after_help = AFTER_HELP, max_term_width = 100)]
pub(crate) struct Arguments {
    /// History file, optionally gzipped; standard input if missing or `-`
    pub(crate) file: Option<PathBuf>,
    /// Model to check the history against
    #[arg(long, short, value_enum)]
    pub(crate) model: Model,
    /// Format of the history [default: detected from its beginning]
    #[arg(long, value_enum)]
    pub(crate) format: Option<FormatName>,
    /// Consistency level for transactions (list-append, rw-register, range-register) [default:
    /// strict-serializable]
    #[arg(long, value_enum)]
    pub(crate) consistency: Option<ConsistencyName>,
    /// Initial value of registers, as EDN: `nil`, `0`, `"a"`. If the initial value is nil, a read of nil means that the
    /// register had no value. Otherwise a read of nil means that the read's result is unknown [default: nil, but `""`
    /// for the model kv in the format porcupine]
    #[arg(long, value_name = "VALUE", value_parser = Value::from_edn, allow_hyphen_values = true)]
    pub(crate) initial: Option<Value>,
    /// Stop with "unknown" after this time
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub(crate) time_limit: Option<Duration>,
    /// Stop with "unknown" when the search needs about this much memory: 500MB, 2GiB
    #[arg(long, value_name = "BYTES")]
    pub(crate) memory_limit: Option<ByteSize>,
    /// Check the history while reading it, so that memory use does not grow with its length. Illegal histories are
    /// explained in less detail. Only for models that check linearizability
    #[arg(long, conflicts_with = "memory_limit")]
    pub(crate) stream: bool,
    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,
    /// If the history is illegal, write an HTML diagram to this file. By default the diagram is FILE.html beside the
    /// history. A history from standard input or a pipe gets no diagram by default
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
    /// Do not write an HTML diagram
    #[arg(long, conflicts_with = "html")]
    pub(crate) no_html: bool,
    /// Expected total of all accounts (bank) [default: the total of the first read]
    #[arg(long, visible_alias = "total-amount", value_name = "AMOUNT")]
    #[arg(allow_negative_numbers = true)]
    pub(crate) total: Option<i64>,
    /// Allow negative balances (bank)
    #[arg(long)]
    pub(crate) allow_negative_balances: bool,
    /// Number of keys that every read must cover (long-fork) [default: any]
    #[arg(long, value_name = "KEYS")]
    pub(crate) group_size: Option<usize>,
}

impl Arguments {
    /// Exits with an error if a flag does not apply to the model.
    pub(crate) fn validated(self) -> Self {
        if let Some(flag) = self.inapplicable_flag() {
            let model = self.model.name();
            let reason = format!("{flag} does not apply to the model {model}");
            Self::command()
                .error(ErrorKind::ArgumentConflict, reason)
                .exit();
        }
        self
    }

    fn inapplicable_flag(&self) -> Option<&'static str> {
        let model = self.model;
        let flags = [
            (
                self.consistency.is_some(),
                "--consistency",
                model.is_transactional(),
            ),
            (self.initial.is_some(), "--initial", model.has_initial()),
            (self.stream, "--stream", model.is_linearizable()),
            (self.total.is_some(), "--total", model == Model::Bank),
            (
                self.allow_negative_balances,
                "--allow-negative-balances",
                model == Model::Bank,
            ),
            (
                self.group_size.is_some(),
                "--group-size",
                model == Model::LongFork,
            ),
        ];
        let useless = flags.into_iter().find(|(given, _, fits)| *given && !fits);
        useless.map(|(_, flag, _)| flag)
    }
}

/// The model that a history is checked against.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Model {
    /// Registers, one per key: read, write
    Register,
    /// Registers with compare-and-set
    CasRegister,
    /// Keys with versions and conditions: get, put, append, delete
    Kv,
    /// Transactions of reads and writes on a few registers
    MultiRegister,
    /// A set: add, remove, contains, read
    Set,
    /// A lock: acquire, release
    Mutex,
    /// Transactions of appends to lists and reads of lists
    ListAppend,
    /// Transactions of reads and writes on registers, with versions or unique values
    RwRegister,
    /// Transactions on registers with unique values that also read and delete ranges
    RangeRegister,
    /// Transfers between accounts: the total is constant
    Bank,
    /// A counter: reads stay within the bounds of the additions
    Counter,
    /// A set that never loses an acknowledged element: add, read
    SetFull,
    /// Keys written once: all reads agree on the order of the writes
    LongFork,
}

impl Model {
    pub(crate) fn name(self) -> String {
        let name = self
            .to_possible_value()
            .map(|value| value.get_name().to_owned());
        name.unwrap_or_default()
    }

    fn is_linearizable(self) -> bool {
        matches!(
            self,
            Self::Register
                | Self::CasRegister
                | Self::Kv
                | Self::MultiRegister
                | Self::Set
                | Self::Mutex
        )
    }

    /// Returns whether each operation names its object, so that one check covers all objects.
    pub(crate) fn is_keyed(self) -> bool {
        matches!(self, Self::Register | Self::CasRegister | Self::Kv)
    }

    fn is_transactional(self) -> bool {
        matches!(
            self,
            Self::ListAppend | Self::RwRegister | Self::RangeRegister
        )
    }

    pub(crate) fn has_initial(self) -> bool {
        matches!(
            self,
            Self::Register | Self::CasRegister | Self::Kv | Self::MultiRegister
        )
    }
}

/// The format of a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum FormatName {
    /// TranDB's format: one JSON object per line
    Jsonl,
    /// Jepsen operations as a JSON array
    Json,
    /// Jepsen operations as EDN maps
    Edn,
    /// Jepsen's log of etcd from 2014
    Log,
    /// Porcupine's key-value histories: EDN maps with a :key
    Porcupine,
    /// Committed transactions without times
    Sessions,
    /// Jepsen's history.txt and console logs
    Text,
}

impl From<FormatName> for Format {
    fn from(name: FormatName) -> Self {
        match name {
            FormatName::Jsonl => Self::JsonLines,
            FormatName::Json => Self::Json,
            FormatName::Edn => Self::Edn,
            FormatName::Log => Self::Log,
            FormatName::Porcupine => Self::Porcupine,
            FormatName::Sessions => Self::Sessions,
            FormatName::Text => Self::Text,
        }
    }
}

/// The consistency level that transactions must satisfy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ConsistencyName {
    /// Some serial order explains all transactions
    Serializable,
    /// The serial order also keeps the order of each process
    StrongSessionSerializable,
    /// The serial order also agrees with real time
    StrictSerializable,
}

impl From<ConsistencyName> for Consistency {
    fn from(name: ConsistencyName) -> Self {
        match name {
            ConsistencyName::Serializable => Self::Serializable,
            ConsistencyName::StrongSessionSerializable => Self::StrongSessionSerializable,
            ConsistencyName::StrictSerializable => Self::StrictSerializable,
        }
    }
}

fn seconds(text: &str) -> Result<Duration, String> {
    let seconds: f64 = text
        .parse()
        .map_err(|_| "not a number of seconds".to_owned())?;
    Duration::try_from_secs_f64(seconds).map_err(|error| error.to_string())
}

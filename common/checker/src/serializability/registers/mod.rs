//! Checks read-write registers. Versions and reads reveal the order of writes.
//!
//! Only a transaction's last write of a key is visible to others. Writes with versions are
//! *ordered* within their key. A write without a version is ordered if a read returned its value
//! with a version. A transaction that reads and writes a key directly follows the write that it
//! read.
//!
//! The search in `polygraph` orders all other writes. It also finds the sources of reads without a
//! version whose value was written more than once. In practice these are reads of removed
//! registers.

mod evidence;
mod phantoms;

use foldhash::{HashMap, HashMapExt};

use super::explain::{Explain, enumerate};
use super::graph::{Builder, EdgeKind, Graph, index};
use super::lookup::{HashIndex, KeyNumbers, hash};
use super::polygraph::{self, Solution};
use super::slots::{NONE, Read, Slots, UncertainRead};
use super::{Options, RangeOp, RegisterOp, Transaction, Unusable, Version, order, replay};
use evidence::with_version;

use crate::evidence::{Evidence, Verdict};
use crate::history::{OperationId, Outcome, Value};

/// Maximum number of findings per anomaly, without cycles.
const EVIDENCE_PER_ANOMALY_MAX: usize = 4;
/// Maximum number of unexplained reads that are classified.
const UNEXPLAINED_READS_MAX: usize = 256;

/// A write in the history.
struct Write<'a> {
    transaction: u32,
    key: u32,
    value: &'a Value,
    version: Option<Version>,
    /// Whether this is the transaction's last write of the key.
    is_last: bool,
}

/// A transaction's first read of a key that it has not written yet.
struct ExternalRead<'a> {
    key: u32,
    value: Option<&'a Value>,
    version: Option<Version>,
    /// The transaction's own latest value of the key.
    own: Option<&'a Value>,
}

/// The source of a read: a write, or `None` for the initial state.
type ReadSource = Option<u32>;

/// `ranges` has the same transactions before their reduction to registers, if they had ranges.
pub(super) fn check(
    transactions: &[Transaction<RegisterOp>],
    ranges: Option<&[Transaction<RangeOp>]>,
    options: &Options,
) -> Result<Verdict, Unusable> {
    let mut history = RegisterHistory::new(transactions, ranges)?;
    history.assign_slots();
    history.check_updates();
    let mut builder = Builder::new(transactions.len());
    history.add_dependencies(&mut builder);
    order::add_edges(
        &mut builder,
        transactions,
        &history.happened,
        options.consistency,
    );
    let graph = builder.build();
    let topological = graph
        .topological_order()
        .filter(|_| history.evidence.is_empty());
    let Some(topological) = topological else {
        return Ok(history.illegal_verdict(&graph, options, ""));
    };
    let replayed = |witness: Vec<u32>| {
        let witness = witness
            .into_iter()
            .filter(|&node| graph.is_transaction(node));
        replay::registers(
            transactions,
            &history.happened,
            witness,
            options.consistency,
        )
    };
    if history.has_known_order() {
        return Ok(replay::verdict(replayed(topological)));
    }
    let mut priorities: Vec<u64> = transactions.iter().map(|one| one.id.0 as u64).collect();
    for &last in &history.assumed {
        priorities[last as usize] = u64::MAX;
    }
    let problem = history.problem(&graph, &priorities);
    if polygraph::greedy(&problem).is_some_and(|witness| replayed(witness).is_ok()) {
        return Ok(Verdict::Ok);
    }
    Ok(match polygraph::solve(&problem, options) {
        Solution::Order(witness) => replay::verdict(replayed(witness)),
        Solution::LimitReached(reason) => Verdict::Unknown(reason),
        Solution::Cycle(inferred) => {
            builder.edges.extend(inferred);
            let other = "; the order of the writes that it takes is not recorded, but every other \
                order closes a cycle too";
            history.illegal_verdict(&builder.build(), options, other)
        }
        Solution::NoOrder(undecided) => history.unorderable_verdict(&undecided),
    })
}

/// An indexed history of transactions on registers.
struct RegisterHistory<'a> {
    transactions: &'a [Transaction<RegisterOp>],
    /// The transactions as they were recorded, if they had ranges.
    ranges: Option<&'a [Transaction<RangeOp>]>,
    keys: KeyNumbers<'a>,
    /// The key of each micro-operation, and the index of each transaction's first one.
    op_keys: Vec<u32>,
    op_starts: Vec<u32>,
    /// All writes, sorted by transaction.
    writes: Vec<Write<'a>>,
    write_starts: Vec<u32>,
    /// An index of the writes by key and value.
    writes_by_value: HashIndex,
    /// Whether each transaction happened.
    happened: Vec<bool>,
    /// Transactions that are only assumed to have happened.
    assumed: Vec<u32>,
    /// Reads as transaction, key and source, until slots are assigned.
    certain_sources: Vec<(u32, u32, ReadSource)>,
    uncertain_sources: Vec<(u32, u32, Vec<ReadSource>)>,
    reads: Vec<Read>,
    uncertain_reads: Vec<UncertainRead>,
    slots: Slots,
    slot_of_write: Vec<u32>,
    write_of_slot: Vec<u32>,
    evidence: Vec<Evidence>,
    /// Number of reads that no write explains.
    unexplained_reads: usize,
    /// Transactions with evidence that already implies a cycle.
    covered: Vec<u32>,
}

impl<'a> RegisterHistory<'a> {
    fn new(
        transactions: &'a [Transaction<RegisterOp>],
        ranges: Option<&'a [Transaction<RangeOp>]>,
    ) -> Result<Self, Unusable> {
        let mut history = Self {
            transactions,
            ranges,
            keys: KeyNumbers::new(),
            op_keys: Vec::new(),
            op_starts: vec![0],
            writes: Vec::new(),
            write_starts: vec![0],
            writes_by_value: HashIndex::default(),
            happened: vec![false; transactions.len()],
            assumed: Vec::new(),
            certain_sources: Vec::new(),
            uncertain_sources: Vec::new(),
            reads: Vec::new(),
            uncertain_reads: Vec::new(),
            slots: Slots::default(),
            slot_of_write: Vec::new(),
            write_of_slot: Vec::new(),
            evidence: Vec::new(),
            unexplained_reads: 0,
            covered: Vec::new(),
        };
        for (number, transaction) in transactions.iter().enumerate() {
            history.index_operations(index(number), transaction)?;
        }
        history.find_sources();
        Ok(history)
    }

    /// Indexes the keys and writes of a transaction.
    fn index_operations(
        &mut self,
        number: u32,
        transaction: &'a Transaction<RegisterOp>,
    ) -> Result<(), Unusable> {
        let first = self.writes.len();
        for op in &transaction.ops {
            let (RegisterOp::Write { key, .. } | RegisterOp::Read { key, .. }) = op;
            let key = self.keys.intern(key);
            self.op_keys.push(key);
            if let RegisterOp::Write { value, version, .. } = op {
                self.writes.push(Write {
                    transaction: number,
                    key,
                    value,
                    version: *version,
                    is_last: false,
                });
            }
        }
        let mut seen = Vec::new();
        for place in (first..self.writes.len()).rev() {
            let key = self.writes[place].key;
            if !seen.contains(&key) {
                seen.push(key);
                self.writes[place].is_last = true;
            }
            let write = &self.writes[place];
            let by_value = hash(key, write.value);
            if write.is_last && transaction.outcome != Outcome::Failed {
                let twin = self.writes_of(key, write.value).any(|other| {
                    other.is_last && other.version.is_none() && !self.failed(other.transaction)
                });
                // Removals are indistinguishable, but the search can handle them.
                if write.version.is_none() && twin && !write.value.is_nil() {
                    return Err(Unusable {
                        id: transaction.id,
                        reason: format!(
                            "{} is written twice to {} without versions",
                            write.value, self.keys.names[key as usize]
                        ),
                    });
                }
            }
            self.writes_by_value.insert(by_value, index(place));
        }
        self.op_starts.push(index(self.op_keys.len()));
        self.write_starts.push(index(self.writes.len()));
        Ok(())
    }

    fn is_ok(&self, transaction: u32) -> bool {
        self.transactions[transaction as usize].outcome == Outcome::Ok
    }

    fn failed(&self, transaction: u32) -> bool {
        self.transactions[transaction as usize].outcome == Outcome::Failed
    }

    fn write_indexes(&self, key: u32, value: &Value) -> impl Iterator<Item = u32> {
        self.writes_by_value
            .all(hash(key, value))
            .filter(move |&write| {
                let write = &self.writes[write as usize];
                write.key == key && write.value == value
            })
    }

    fn writes_of(&self, key: u32, value: &Value) -> impl Iterator<Item = &Write<'a>> {
        self.write_indexes(key, value)
            .map(|write| &self.writes[write as usize])
    }

    /// Finds the sources of reads, and the transactions that happened.
    fn find_sources(&mut self) {
        let mut pending: Vec<u32> = Vec::new();
        for (number, transaction) in self.transactions.iter().enumerate() {
            if transaction.outcome == Outcome::Ok {
                self.happened[number] = true;
                pending.push(index(number));
            }
        }
        pending.reverse();
        let mut seen = Vec::new();
        while let Some(number) = pending.pop() {
            self.find_external_reads(number, &mut seen);
            for one in seen.drain(..) {
                let Some(value) = one.value else { continue };
                let Some(source) = self.resolve_source(number, one.key, value, one.version) else {
                    continue;
                };
                self.certain_sources.push((number, one.key, source));
                let Some(write) = source else { continue };
                let writer = self.writes[write as usize].transaction;
                if !std::mem::replace(&mut self.happened[writer as usize], true) {
                    pending.push(writer);
                }
            }
        }
    }

    /// Finds the external reads of a transaction, and reports contradictions within it.
    fn find_external_reads(&mut self, number: u32, seen: &mut Vec<ExternalRead<'a>>) {
        let transaction = &self.transactions[number as usize];
        let ops = self.op_starts[number as usize] as usize;
        for (place, op) in transaction.ops.iter().enumerate() {
            let key = self.op_keys[ops + place];
            let at = seen
                .iter()
                .position(|one| one.key == key)
                .unwrap_or_else(|| {
                    seen.push(ExternalRead {
                        key,
                        value: None,
                        version: None,
                        own: None,
                    });
                    seen.len() - 1
                });
            let one = &mut seen[at];
            match op {
                RegisterOp::Write { value, .. } => one.own = Some(value),
                RegisterOp::Read { value: None, .. } => {}
                RegisterOp::Read {
                    value: Some(value),
                    version,
                    ..
                } => {
                    let agrees = match (one.own, one.value) {
                        (Some(own), _) => own == value,
                        (None, None) => {
                            one.value = Some(value);
                            one.version = *version;
                            true
                        }
                        (None, Some(before)) => {
                            one.version = one.version.or(*version);
                            before == value
                                && version.is_none_or(|version| one.version == Some(version))
                        }
                    };
                    if !agrees {
                        let name = self.keys.names[key as usize];
                        let sentence = format!(
                            "{} read {name} as {}, which contradicts its own earlier reads or writes",
                            transaction.id,
                            with_version(value, *version)
                        );
                        self.report_anomaly("internal", sentence, &[number]);
                    }
                }
            }
        }
    }

    /// Finds the source of a read. Returns `None` if the source is uncertain, or after reporting
    /// that there is none.
    fn resolve_source(
        &mut self,
        reader: u32,
        key: u32,
        value: &'a Value,
        version: Option<Version>,
    ) -> Option<ReadSource> {
        let mut sources: Vec<ReadSource> = self
            .write_indexes(key, value)
            .filter(|&write| {
                let write = &self.writes[write as usize];
                write.is_last
                    && write.transaction != reader
                    && !self.failed(write.transaction)
                    && (version.is_none() || write.version.is_none() || write.version == version)
            })
            .map(Some)
            .collect();
        // A write that happened with the same version is the source, whatever the other candidates
        // are.
        let certain = sources.iter().flatten().find(|&&write| {
            let write = &self.writes[write as usize];
            version.is_some() && write.version == version && self.is_ok(write.transaction)
        });
        if let Some(&certain) = certain {
            return Some(Some(certain));
        }
        if *value == Value::Nil && version.is_none() {
            sources.push(None);
        }
        match (sources.as_slice(), version) {
            ([], _) => {
                self.report_unexplained_read(reader, key, value, version);
                None
            }
            (&[Some(write)], Some(version)) => {
                self.writes[write as usize].version = Some(version);
                Some(Some(write))
            }
            (&[source], _) => Some(source),
            _ => {
                for &write in sources.iter().flatten() {
                    self.assume_happened(self.writes[write as usize].transaction);
                }
                self.uncertain_sources.push((reader, key, sources));
                None
            }
        }
    }

    /// Assumes that an unknown transaction happened, because a read may depend on it. This is safe
    /// if neither its reads nor its versions are known: it can always come last.
    fn assume_happened(&mut self, transaction: u32) {
        let says_nothing = |op: &RegisterOp| match op {
            RegisterOp::Write { version, .. } => version.is_none(),
            RegisterOp::Read { value, .. } => value.is_none(),
        };
        let place = transaction as usize;
        if !self.happened[place] && self.transactions[place].ops.iter().all(says_nothing) {
            self.happened[place] = true;
            self.assumed.push(transaction);
        }
    }

    /// Assigns slots to the visible writes that happened, and links reads to them.
    fn assign_slots(&mut self) {
        let mut states: Vec<u32> = (0..index(self.writes.len()))
            .filter(|&write| {
                let write = &self.writes[write as usize];
                write.is_last && self.happened[write.transaction as usize]
            })
            .collect();
        states.sort_by_key(|&write| {
            let write = &self.writes[write as usize];
            (write.key, write.version.is_none(), write.version)
        });
        let keys = index(self.keys.len());
        let (mut starts, mut ordered_ends) = (Vec::new(), Vec::new());
        let mut place = 0;
        for key in 0..keys {
            starts.push(index(place));
            let of_key = |write: &&u32| self.writes[**write as usize].key == key;
            let count = states[place..].iter().take_while(of_key).count();
            let known = states[place..place + count]
                .partition_point(|&write| self.writes[write as usize].version.is_some());
            ordered_ends.push(index(place + known));
            place += count;
        }
        starts.push(index(place));
        self.slot_of_write = vec![NONE; self.writes.len()];
        for (place, &write) in states.iter().enumerate() {
            self.slot_of_write[write as usize] = keys + index(place);
        }
        let writers = states
            .iter()
            .map(|&write| self.writes[write as usize].transaction)
            .collect();
        self.slots = Slots {
            keys,
            writers,
            starts,
            ordered_ends,
        };
        self.write_of_slot = states;
        for (transaction, key, source) in std::mem::take(&mut self.certain_sources) {
            let slot = source.map_or(key, |write| self.slot_of_write[write as usize]);
            let own = self.own_slot(transaction, key);
            self.reads.push(Read {
                transaction,
                key,
                slot,
                own_slot: own,
            });
        }
        for (transaction, key, sources) in std::mem::take(&mut self.uncertain_sources) {
            let slots = sources
                .into_iter()
                .map(|source| source.map_or(key, |write| self.slot_of_write[write as usize]))
                .collect();
            self.uncertain_reads.push(UncertainRead {
                transaction,
                key,
                slots,
            });
        }
        self.check_versions();
    }

    /// Returns the slot of a transaction's own write of a key.
    fn own_slot(&self, transaction: u32, key: u32) -> u32 {
        let writes =
            self.write_starts[transaction as usize]..self.write_starts[transaction as usize + 1];
        let mut own = writes.filter(|&write| {
            let write = &self.writes[write as usize];
            write.key == key && write.is_last
        });
        own.next()
            .map_or(NONE, |write| self.slot_of_write[write as usize])
    }

    fn write_in_slot(&self, slot: u32) -> Option<&Write<'a>> {
        let place = slot.checked_sub(self.slots.keys())?;
        self.write_of_slot
            .get(place as usize)
            .map(|&write| &self.writes[write as usize])
    }

    /// Checks that no two writes of a key share a version.
    fn check_versions(&mut self) {
        for key in 0..self.slots.keys() {
            let name = self.keys.names[key as usize];
            let ordered = self.slots.ordered(key);
            for slot in ordered.skip(1) {
                let (Some(one), Some(two)) =
                    (self.write_in_slot(slot - 1), self.write_in_slot(slot))
                else {
                    continue;
                };
                if let Some(version) = one.version.filter(|_| one.version == two.version) {
                    let (one, two) = (one.transaction, two.transaction);
                    let ids = enumerate(&[self.id(one), self.id(two)]);
                    let sentence = format!("{ids} both wrote {name} at version {version}");
                    self.report_anomaly("version-reuse", sentence, &[one, two]);
                    self.covered.extend([one, two]);
                }
            }
        }
    }

    /// Checks transactions that read a key before writing it.
    fn check_updates(&mut self) {
        let mut first: HashMap<u32, u32> = HashMap::new();
        let mut before: HashMap<u32, u32> = HashMap::new();
        for place in 0..self.reads.len() {
            let read = self.reads[place];
            if read.own_slot == NONE {
                continue;
            }
            let name = self.keys.names[read.key as usize];
            let id = self.id(read.transaction);
            let ordered = self.slots.ordered(read.key);
            if ordered.contains(&read.slot)
                && ordered.contains(&read.own_slot)
                && read.own_slot < read.slot
            {
                let (read_at, wrote) = (
                    self.write_in_slot(read.slot),
                    self.write_in_slot(read.own_slot),
                );
                let [read_at, wrote] = [read_at, wrote].map(|write| write.and_then(|w| w.version));
                let shown = |version: Option<Version>| version.unwrap_or(Version::from(0));
                let sentence = format!(
                    "{id} read {name} at version {} and wrote it at {}, which is before",
                    shown(read_at),
                    shown(wrote)
                );
                let both: Vec<u32> = [read.transaction]
                    .into_iter()
                    .chain(self.slots.writer(read.slot))
                    .collect();
                self.report_anomaly("cyclic-versions", sentence, &both);
                self.covered.extend(both);
                continue;
            }
            let other = *first.entry(read.slot).or_insert(read.transaction);
            if other != read.transaction {
                let sentence = format!(
                    "{} both read {name} as {} and wrote it, so one missed the other",
                    enumerate(&[self.id(other), id]),
                    self.describe_slot(read.slot)
                );
                self.report_anomaly("lost-update", sentence, &[other, read.transaction]);
                self.covered.extend([other, read.transaction]);
            }
            before.insert(read.own_slot, read.slot);
        }
        self.check_update_cycles(&before);
    }

    /// Checks for cycles among writes that each directly follow another.
    fn check_update_cycles(&mut self, before: &HashMap<u32, u32>) {
        let mut visited: HashMap<u32, u32> = HashMap::new();
        let mut starts: Vec<u32> = before.keys().copied().collect();
        starts.sort_unstable();
        for start in starts {
            let mut slot = start;
            let mut way = Vec::new();
            while !visited.contains_key(&slot) {
                visited.insert(slot, start);
                way.push(slot);
                match before.get(&slot) {
                    Some(&next) => slot = next,
                    None => break,
                }
            }
            let cycle = way.iter().position(|&other| other == slot);
            let Some(cycle) = cycle.filter(|_| before.contains_key(&slot)) else {
                continue;
            };
            let writers: Vec<u32> = way[cycle..]
                .iter()
                .filter_map(|&slot| self.slots.writer(slot))
                .collect();
            let key = self.write_in_slot(slot).map_or(0, |write| write.key);
            let ids: Vec<OperationId> = writers.iter().map(|&writer| self.id(writer)).collect();
            let sentence = format!(
                "each of {} read {} as another of them wrote it, and overwrote it",
                enumerate(&ids),
                self.keys.names[key as usize]
            );
            self.report_anomaly("cyclic-versions", sentence, &writers);
            self.covered.extend(writers);
        }
    }

    /// Adds the edges that are certain.
    fn add_dependencies(&self, builder: &mut Builder) {
        let slots = &self.slots;
        for key in 0..slots.keys() {
            for slot in slots.ordered(key).skip(1) {
                if let (Some(from), Some(to)) = (slots.writer(slot - 1), slots.writer(slot)) {
                    builder.add(from, to, EdgeKind::Ww, key);
                }
            }
        }
        let mut updaters: HashMap<u32, u32> = HashMap::new();
        let is_update = |read: &&Read| slots.unordered(read.key).contains(&read.own_slot);
        for read in self.reads.iter().filter(is_update) {
            updaters.entry(read.slot).or_insert(read.transaction);
        }
        let mut initial_readers: HashMap<u32, Vec<(u32, EdgeKind)>> = HashMap::new();
        for read in &self.reads {
            if let Some(writer) = slots.writer(read.slot) {
                builder.add(writer, read.transaction, EdgeKind::Wr, read.key);
            } else if !slots.unordered(read.key).is_empty() {
                let readers = initial_readers.entry(read.key).or_default();
                readers.push((read.transaction, EdgeKind::Rw));
            }
            if let Some(next) = slots
                .next(read.key, read.slot)
                .and_then(|next| slots.writer(next))
            {
                builder.add(read.transaction, next, EdgeKind::Rw, read.key);
            }
            if let Some(&updater) = updaters.get(&read.slot) {
                builder.add(read.transaction, updater, EdgeKind::Rw, read.key);
            }
        }
        for key in 0..slots.keys() {
            let Some(readers) = initial_readers.get(&key) else {
                continue;
            };
            let mut updaters: Vec<u32> = readers.iter().map(|&(reader, _)| reader).collect();
            updaters.sort_unstable();
            let targets: Vec<u32> = slots
                .unordered(key)
                .filter_map(|slot| slots.writer(slot))
                .filter(|writer| updaters.binary_search(writer).is_err())
                .collect();
            builder.connect_all(readers, &targets, key);
        }
    }

    /// Returns whether the order of all writes and the sources of all reads are known.
    fn has_known_order(&self) -> bool {
        self.uncertain_reads.is_empty()
            && (0..self.slots.keys()).all(|key| {
                self.slots.unordered(key).is_empty() || self.slots.states_of(key).len() == 1
            })
    }

    fn problem<'b>(&'b self, graph: &'b Graph, priorities: &'b [u64]) -> polygraph::Problem<'b> {
        let mut writes = vec![Vec::new(); self.transactions.len()];
        for key in 0..self.slots.keys() {
            for slot in self.slots.states_of(key) {
                if let Some(writer) = self.slots.writer(slot) {
                    writes[writer as usize].push((key, slot));
                }
            }
        }
        polygraph::Problem {
            graph,
            priorities,
            slots: &self.slots,
            reads: &self.reads,
            uncertain_reads: &self.uncertain_reads,
            writes,
        }
    }
}

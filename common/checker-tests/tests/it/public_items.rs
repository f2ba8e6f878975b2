//! Public items that users' programs rely on. Removing one breaks the build of this test.
//!
//! An item may be added to the list, but none is ever removed. Generic methods are not in it: the other tests call them.

#![expect(unused_imports, reason = "an import proves that the item exists")]

const _: () = {
    use trandb_checker::{Evidence, Verdict};
};
const _: () = {
    use trandb_checker::decode::{
        Decode, DecodeTransaction, Kv, ListAppend, MultiRegister, Mutex, Register, RwRegister, Set,
        initial_of_keys, initial_of_registers, operation, operations, transactions,
    };
};
const _: () = {
    use trandb_checker::escape::{CHARACTERS_MAX, Html, Line, is_visible, json};
};
const _: () = {
    use trandb_checker::evidence::{Edge, Evidence, Shown, Verdict};
};
const _: () = {
    use trandb_checker::generate::{Parameters, list_append, registers};
};
const _: () = {
    use trandb_checker::history::{
        BadHistory, Completed, EVENT_BYTES_MAX, Event, Events, Field, Format, Interval, Kind,
        OperationId, Operations, Outcome, Step, Steps, Value,
    };
};
const _: () = {
    use trandb_checker::history::value::{DEPTH_MAX, Value};
};
const _: () = {
    use trandb_checker::history::write::Writer;
};
const _: () = {
    use trandb_checker::linearizability::{
        Counts, Decision, Model, Operation, Options, Rank, Stream, check, check_counted,
        is_linearizable_by_trying_all,
    };
};
const _: () = {
    use trandb_checker::linearizability::models::{
        Condition, Held, Kv, KvAction, KvOp, MultiRegister, MultiRegisterAccess, MultiRegisterOp,
        Mutex, MutexOp, RegisterAction, RegisterOp, Registers, Set, SetOp, Versions,
    };
};
const _: () = {
    use trandb_checker::picture::{Bar, Picture, Window};
};
const _: () = {
    use trandb_checker::serializability::{
        Consistency, ListOp, Options, RegisterOp, Transaction, Unusable, Version,
        check_list_append, check_registers,
    };
};
const _: () = {
    use trandb_checker::workload::bank::{Options, Read, check, decode};
};
const _: () = {
    use trandb_checker::workload::counter::{Action, Operation, check, decode};
};
const _: () = {
    use trandb_checker::workload::long_fork::{Read, check, decode};
};
const _: () = {
    use trandb_checker::workload::set_full::{Add, History, Read, check, decode};
};

const _: () = {
    use trandb_checker::Verdict::{Illegal, Ok, Unknown};
};
const _: () = {
    use trandb_checker::evidence::Verdict::{Illegal, Ok, Unknown};
};
const _: () = {
    use trandb_checker::history::Field::{
        Applied, Current, IfAbsent, IfPresent, IfVersion, Key, Version,
    };
};
const _: () = {
    use trandb_checker::history::Format::{Edn, Json, JsonLines, Log, Porcupine, Sessions};
};
const _: () = {
    use trandb_checker::history::Kind::{Committed, Fail, Info, Invoke, Ok};
};
const _: () = {
    use trandb_checker::history::Outcome::{Failed, Ok, Unknown};
};
const _: () = {
    use trandb_checker::history::Step::{Called, Completed};
};
const _: () = {
    use trandb_checker::history::Value::{Bool, Int, List, Map, Nil, Text};
};
const _: () = {
    use trandb_checker::history::value::Value::{Bool, Int, List, Map, Nil, Text};
};
const _: () = {
    use trandb_checker::linearizability::Decision::{Illegal, Legal};
};
const _: () = {
    use trandb_checker::linearizability::models::Condition::{Absent, Present, Version};
};
const _: () = {
    use trandb_checker::linearizability::models::KvAction::{
        Append, AppendTo, AppendUnseen, ConditionFailed, Delete, Get, GetAbsent, Put,
    };
};
const _: () = {
    use trandb_checker::linearizability::models::MultiRegisterAccess::{Read, Write};
};
const _: () = {
    use trandb_checker::linearizability::models::MutexOp::{Acquire, Release};
};
const _: () = {
    use trandb_checker::linearizability::models::RegisterAction::{Cas, FailedCas, Read, Write};
};
const _: () = {
    use trandb_checker::linearizability::models::SetOp::{Add, Contains, Read, Remove};
};
const _: () = {
    use trandb_checker::linearizability::models::Versions::{Opaque, Ordered};
};
const _: () = {
    use trandb_checker::serializability::Consistency::{
        Serializable, StrictSerializable, StrongSessionSerializable,
    };
};
const _: () = {
    use trandb_checker::serializability::ListOp::{Append, Read};
};
const _: () = {
    use trandb_checker::serializability::RegisterOp::{Read, Write};
};
const _: () = {
    use trandb_checker::workload::counter::Action::{Add, Read};
};

#[test]
fn public_methods_exist() {
    let _ = <trandb_checker::Verdict>::is_illegal;
    let _ = <trandb_checker::Verdict>::is_ok;
    let _ = <trandb_checker::evidence::Verdict>::is_illegal;
    let _ = <trandb_checker::evidence::Verdict>::is_ok;
    let _ = <trandb_checker::history::Event>::field;
    let _ = <trandb_checker::history::Events<'_>>::format;
    let _ = <trandb_checker::history::Events<'_>>::line;
    let _ = <trandb_checker::history::Field>::ALL;
    let _ = <trandb_checker::history::Field>::name;
    let _ = <trandb_checker::history::Format>::ALL;
    let _ = <trandb_checker::history::Format>::lets_processes_come_back;
    let _ = <trandb_checker::history::Format>::name;
    let _ = <trandb_checker::history::Interval>::NEVER;
    let _ = <trandb_checker::history::Kind>::name;
    let _ = <trandb_checker::history::Value>::as_int;
    let _ = <trandb_checker::history::Value>::as_list;
    let _ = <trandb_checker::history::Value>::as_text;
    let _ = <trandb_checker::history::Value>::from_edn;
    let _ = <trandb_checker::history::Value>::is_nil;
    let _ = <trandb_checker::history::value::Value>::as_int;
    let _ = <trandb_checker::history::value::Value>::as_list;
    let _ = <trandb_checker::history::value::Value>::as_text;
    let _ = <trandb_checker::history::value::Value>::from_edn;
    let _ = <trandb_checker::history::value::Value>::is_nil;
    let _ = <trandb_checker::linearizability::models::SetOp>::read;
    let _ = <trandb_checker::picture::Window>::around;
    let _ = <trandb_checker::picture::Window>::contains;
    let _ = <trandb_checker::serializability::Options>::new;
    let _ = <trandb_checker::serializability::Version>::new;
}
const _: () = {
    use trandb_checker::decode::RangeRegister;
    use trandb_checker::serializability::{KeyRange, RangeOp, check_ranges};
};

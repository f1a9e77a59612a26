//! Parses transactions from a history's op maps.
//!
//! ```text
//! [[:append 5 1] [:r 7 nil]]   invoked: append 1 to list 5, read list 7
//! [[:append 5 1] [:r 7 [2 3]]] ok: it held 2 and 3
//! [[:w 5 1] [:r 7 2]]          a register write and read
//! ```
//!
//! A register is treated as a list of at most one element, so both kinds of reads share a type.

use std::collections::BTreeMap;

use crate::history::{History, Kind, Process};
use crate::value::Value;

/// The data type of a history's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Objects {
    /// Append-only lists. Each read reveals the order of all earlier writes.
    Lists,
    /// Single values with blind writes.
    Registers,
}

/// An operation on a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Act {
    /// Appends an element, or sets a register.
    Write(i64),
    /// A read. `None` if the result is unknown.
    Read(Option<Vec<i64>>),
}

/// One access.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Access {
    /// Index into [`Txns::keys`].
    pub(super) key: usize,
    pub(super) act: Act,
}

/// A transaction.
#[derive(Clone, Debug)]
pub(super) struct ParsedTxn {
    /// Index of the invocation.
    pub(super) invoked: u64,
    /// Index of the completion, if it is `ok`.
    pub(super) completed: Option<u64>,
    pub(super) process: Process,
    pub(super) outcome: Kind,
    pub(super) accesses: Vec<Access>,
}

impl ParsedTxn {
    /// Returns the known results of the transaction's reads of `key`, in order.
    pub(super) fn reads_of(&self, key: usize) -> impl Iterator<Item = &[i64]> {
        self.accesses.iter().filter_map(move |access| match &access.act {
            Act::Read(Some(list)) if access.key == key => Some(list.as_slice()),
            _ => None,
        })
    }

    /// Returns the values written to `key`, in order.
    pub(super) fn writes_of(&self, key: usize) -> impl DoubleEndedIterator<Item = i64> {
        self.accesses.iter().filter_map(move |access| match access.act {
            Act::Write(value) if access.key == key => Some(value),
            _ => None,
        })
    }

    /// The keys, each once.
    pub(super) fn keys(&self) -> Vec<usize> {
        let mut keys: Vec<usize> = self.accesses.iter().map(|access| access.key).collect();
        keys.sort_unstable();
        keys.dedup();
        keys
    }
}

/// The writer of a value.
#[derive(Clone, Copy, Debug)]
pub(super) struct Write {
    pub(super) txn: usize,
    /// Whether this is the transaction's final write to the key.
    pub(super) last: bool,
}

/// All transactions of a history.
#[derive(Debug)]
pub(super) struct Txns {
    pub(super) objects: Objects,
    /// In the order of their invocations.
    pub(super) txns: Vec<ParsedTxn>,
    /// The keys in EDN.
    pub(super) keys: Vec<String>,
    /// The writer of each value, by key.
    pub(super) writes: Vec<BTreeMap<i64, Write>>,
}

impl Txns {
    /// Parses a history. Fails if it cannot be checked.
    pub(super) fn of(history: &History) -> Result<Txns, String> {
        let mut objects = None;
        let mut keys: BTreeMap<String, usize> = BTreeMap::new();
        let mut txns = Vec::new();
        for call in history.calls() {
            let ok = call.completion.filter(|completion| completion.kind == Kind::Ok);
            let is_ok = ok.is_some();
            let strange = || format!("no transaction: {}", call.invoke.to_value().edn());
            let list = ok.unwrap_or(call.invoke).value.as_list().ok_or_else(strange)?;
            let mut accesses = Vec::with_capacity(list.len());
            for access in list {
                let Some([f, key, value]) = access.as_list() else { return Err(strange()) };
                let (kind, act) = match f.name() {
                    Some("r") => (None, Act::Read(read(value, is_ok).ok_or_else(strange)?)),
                    Some("append") => (Some(Objects::Lists), written(value).ok_or_else(strange)?),
                    Some("w") => (Some(Objects::Registers), written(value).ok_or_else(strange)?),
                    _ => return Err(strange()),
                };
                if kind.is_some() && objects.is_some() && kind != objects {
                    return Err("some keys are lists, and others registers".into());
                }
                objects = objects.or(kind);
                let number = keys.len();
                let key = *keys.entry(key.edn()).or_insert(number);
                accesses.push(Access { key, act });
            }
            txns.push(ParsedTxn {
                invoked: call.invoke.index,
                completed: ok.map(|ok| ok.index),
                process: call.invoke.process,
                outcome: call.outcome(),
                accesses,
            });
        }
        let mut names = vec![String::new(); keys.len()];
        keys.into_iter().for_each(|(name, number)| names[number] = name);
        let writes = writes(&txns, &names)?;
        // Without writes, lists and registers are equivalent.
        let objects = objects.unwrap_or(Objects::Lists);
        Ok(Txns { objects, txns, keys: names, writes })
    }

    /// Returns the transaction that wrote `value` to `key`, unless it failed.
    pub(super) fn writer(&self, key: usize, value: i64) -> Option<usize> {
        let write = self.writes[key].get(&value)?;
        (self.txns[write.txn].outcome != Kind::Fail).then_some(write.txn)
    }
}

/// Parses a read result: `None` if malformed, `Some(None)` if the transaction was not `ok`.
fn read(value: &Value, is_ok: bool) -> Option<Option<Vec<i64>>> {
    match value {
        _ if !is_ok => Some(None),
        Value::Nil => Some(Some(Vec::new())),
        Value::Int(value) => Some(Some(vec![*value])),
        Value::List(items) => {
            items.iter().map(Value::as_int).collect::<Option<Vec<i64>>>().map(Some)
        }
        _ => None,
    }
}

fn written(value: &Value) -> Option<Act> {
    value.as_int().map(Act::Write)
}

fn writes(txns: &[ParsedTxn], keys: &[String]) -> Result<Vec<BTreeMap<i64, Write>>, String> {
    let mut writes: Vec<BTreeMap<i64, Write>> = vec![BTreeMap::new(); keys.len()];
    for (txn, ParsedTxn { accesses, .. }) in txns.iter().enumerate() {
        for (place, Access { key, act }) in accesses.iter().enumerate() {
            let Act::Write(value) = act else { continue };
            let overwritten =
                |later: &Access| later.key == *key && matches!(later.act, Act::Write(_));
            let last = !accesses[place + 1..].iter().any(overwritten);
            if writes[*key].insert(*value, Write { txn, last }).is_some() {
                return Err(format!("{value} was written twice to {}", keys[*key]));
            }
        }
    }
    Ok(writes)
}

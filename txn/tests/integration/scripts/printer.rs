//! Formats script output: transactions by name, timestamps in milliseconds since the start.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::engine::Engine;
use kv::keys::{self, Space};
use kv::range::span_entry::SpanEntry;
use txn::api::{KeyLocks, TxnRecord, TxnStatus};
use txn::mvcc::{Intent, Version};
use txn_testing::TestEngine;

use super::Answer;

/// Transaction names and the script's start time.
#[derive(Clone)]
pub(super) struct Printer {
    begin: Timestamp,
    names: BTreeMap<Bytes, String>,
}

/// Formats a value, or `...` if it is not printable.
pub(super) fn text(value: &[u8]) -> String {
    match value.is_ascii() && !value.iter().any(u8::is_ascii_control) {
        true => value.escape_ascii().to_string(),
        false => "...".into(),
    }
}

/// Milliseconds since the beginning, and the counter if there is one.
pub(super) fn since(begin: Timestamp, ts: Timestamp) -> String {
    if ts == Timestamp::ZERO {
        return "-".into();
    }
    let (ms, base) = (ts.wall_ms(), begin.wall_ms());
    let counter = ts.raw() & ((1 << 22) - 1);
    match counter {
        0 => format!("{}", ms - base),
        _ => format!("{}.{counter}", ms - base),
    }
}

impl Printer {
    pub(super) fn new(begin: Timestamp) -> Printer {
        Printer { begin, names: BTreeMap::new() }
    }

    pub(super) fn begin(&self) -> Timestamp {
        self.begin
    }

    /// Returns the timestamp `ms` milliseconds after the start.
    pub(super) fn at(&self, ms: u64) -> Timestamp {
        Timestamp::from_wall_ms(self.begin.wall_ms() + ms)
    }

    pub(super) fn call(&mut self, txn_id: &Bytes, name: &str) {
        self.names.insert(txn_id.clone(), name.into());
    }

    pub(super) fn name(&self, txn_id: &Bytes) -> String {
        self.names.get(txn_id).cloned().unwrap_or_else(|| "a session".into())
    }

    pub(super) fn ts(&self, ts: u64) -> String {
        since(self.begin, Timestamp::from_raw(ts))
    }

    /// Formats all stored entries.
    pub(super) fn stored(&self, engine: &TestEngine) -> Answer<String> {
        let mut out = String::new();
        let snapshot = engine.snapshot();
        for space in Space::KEYED {
            for entry in snapshot.scan(keys::engine_span(space, b"\x01", b"\xff")) {
                let (key, value) = entry?;
                let (key, suffix) = keys::decode_engine_key(&key).ok_or("not a key")?;
                writeln!(out, "{}", self.entry(space, (key, suffix), value)?)?;
            }
        }
        Ok(if out.is_empty() { "nothing\n".into() } else { out })
    }

    fn entry(&self, space: Space, (key, suffix): (Bytes, Bytes), value: Bytes) -> Answer<String> {
        let shown = key.escape_ascii().to_string();
        Ok(match space {
            Space::Data | Space::History => {
                let version = Version::decode(value)?;
                let value = version.value.map_or("deleted".into(), |value| text(&value));
                let which = if space == Space::Data { "newest" } else { "older" };
                format!("{which} {shown}={value} at {}", since(self.begin, version.ts))
            }
            Space::Lock => {
                let intent: Intent = prost::Message::decode(value.slice(1..))?;
                let value = intent.value.as_ref().map_or("deleted".into(), |value| text(value));
                let (name, at) = (self.name(&intent.txn.id), since(self.begin, intent.ts()));
                format!("intent {shown}={value} of {name} at {at}")
            }
            Space::Held => {
                let of_key: KeyLocks = prost::Message::decode(value.slice(1..))?;
                let locks = of_key.locks.iter().map(|lock| format!("{:?}", lock.strength()));
                let locks = locks.collect::<Vec<_>>().join(", ");
                format!("locked {shown} by {}: {locks}", self.name(&suffix))
            }
            Space::Erased => {
                let newest_first: [u8; 8] = suffix[..].try_into()?;
                let entry = SpanEntry::of(key, suffix, value).ok_or("not an erasure")?;
                let at = self.ts(!u64::from_be_bytes(newest_first));
                format!("erased {shown}..{} at {at}", entry.end.escape_ascii())
            }
            _ => {
                let record: TxnRecord = prost::Message::decode(value.slice(1..))?;
                let status = TxnStatus::try_from(record.status)?;
                let at = self.ts(record.commit_ts);
                format!("record {} at {shown}: {status:?} {at}", self.name(&suffix))
            }
        })
    }
}

//! Feeds mutated stored data to the storage and network decoders.
//!
//! Checksums catch most corruption, but not bad data from a faulty peer or another build. Each
//! crate tests its private decoders itself (`kv_sim::damage`).

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use kv::engine::EngineSnapshot;
use kv::keys::{self, Space};
use kv::range::command::Command;
use kv::range::descriptor::RangeDescriptor;
use kv::rpc::{RaftMessage, RpcRequest, RpcResponse, SnapshotPart};
use prost::Message;
use sql::row;
use sql::types::SqlType;
use txn::api::{BatchRequest, BatchResponse, KeyLocks, TxnRecord};
use txn::mvcc::{self, Version};
use txn::rows::Rows;

use super::messages::change;
use crate::rng::SeedRng;

/// Entries that are taken from an engine.
const MAX_SAMPLES: usize = 5_000;

type Decoder = (&'static str, fn(&Bytes));

const DECODERS: [Decoder; 16] = [
    ("a key of the engine", |bytes| drop(keys::decode_engine_key(bytes))),
    ("an entry of the log", |bytes| drop(Command::from_entry_data(bytes))),
    ("a range", |bytes| drop(RangeDescriptor::decode(bytes.clone()))),
    ("a version", |bytes| drop(Version::decode(bytes.clone()))),
    ("a stored intent, range tombstone or record", |bytes| {
        let suffix = bytes.slice(..bytes.len().min(8));
        Space::KEYED.into_iter().for_each(|space| drop(mvcc::describe(space, &suffix, bytes)));
    }),
    ("rows of an answer", |bytes| drop(Rows::unpack(bytes.clone()).map(|rows| rows.to_vec()))),
    ("a transaction's record", |bytes| drop(TxnRecord::decode(bytes.clone()))),
    ("a lock", |bytes| drop(KeyLocks::decode(bytes.clone()))),
    ("a request", |bytes| drop(RpcRequest::decode(bytes.clone()))),
    ("an answer", |bytes| drop(RpcResponse::decode(bytes.clone()))),
    ("a message of Raft", |bytes| drop(RaftMessage::decode(bytes.clone()))),
    ("a part of a snapshot", |bytes| drop(SnapshotPart::decode(bytes.clone()))),
    ("a batch", |bytes| drop(BatchRequest::decode(bytes.clone()))),
    ("a batch's answer", |bytes| {
        for response in BatchResponse::decode(bytes.clone()).into_iter().flat_map(|b| b.responses) {
            drop(response.into_rows());
        }
    }),
    ("a value", |bytes| drop(row::decode_datum(bytes))),
    ("a key", |bytes| {
        for ty in SqlType::all() {
            drop(row::decode_key_datum(&mut &bytes[..], ty, false));
            drop(row::decode_key_datum(&mut &bytes[..], ty, true));
        }
    }),
];

/// Keys and values that are stored.
pub(super) fn samples(snapshot: &dyn EngineSnapshot) -> Vec<Bytes> {
    let all = snapshot.scan(Bytes::new()..Bytes::from_static(&[0xff; 8]));
    all.flatten().take(MAX_SAMPLES).flat_map(|(key, value)| [key, value]).collect()
}

/// Runs every decoder on `rounds` mutated samples. Returns each panicking decoder and its input.
pub(super) fn decode(rng: &SeedRng, samples: &[Bytes], rounds: u64) -> Vec<String> {
    let mut found = Vec::new();
    for _ in 0..rounds {
        let mut bytes = rng.pick(samples).to_vec();
        change(rng, &mut bytes);
        let bytes = Bytes::from(bytes);
        for (name, decoder) in DECODERS {
            if catch_unwind(AssertUnwindSafe(|| decoder(&bytes))).is_err() {
                found.push(format!("{name} panics: {}", bytes.escape_ascii()));
            }
        }
    }
    found
}

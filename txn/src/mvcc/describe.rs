//! Formats stored entries for debugging.

use std::fmt::Write as _;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::engine::EngineError;
use kv::keys::Space;
use kv::range::span_entry::SpanEntry;

use super::version::Version;
use super::{Intent, record};

/// Describes an entry of a keyed space.
pub fn describe(space: Space, suffix: &Bytes, stored: &Bytes) -> String {
    let shown: Result<String, EngineError> = match space {
        Space::Data | Space::History => {
            Version::decode(stored.clone()).map(|version| match &version.value {
                Some(value) => format!("at {}: {} bytes", version.ts, value.len()),
                None => format!("at {}: deleted", version.ts),
            })
        }
        Space::Lock => Intent::decode_stored(stored.clone())
            .map(|intent| format!("at {}: intent of {}", intent.ts(), hex(&intent.txn.id))),
        Space::RangeLocal => record::decode(stored)
            .map(|record| format!("transaction {}: {:?}", hex(suffix), record.status())),
        Space::Held => Ok(format!("locked by {}", hex(suffix))),
        Space::Erased => {
            let ts = suffix[..].try_into().map(|ts| Timestamp::from_raw(!u64::from_be_bytes(ts)));
            let entry = SpanEntry::of(Bytes::new(), suffix.clone(), stored.clone());
            match (ts, entry) {
                (Ok(ts), Some(entry)) => {
                    Ok(format!("at {ts}: deleted up to {}", entry.end.escape_ascii()))
                }
                _ => Err(EngineError::Corrupt("undecodable range tombstone".into())),
            }
        }
        Space::Store | Space::RangeId => Ok(format!("{} bytes", stored.len())),
    };
    shown.unwrap_or_else(|error| error.to_string())
}

fn hex(id: &[u8]) -> String {
    id.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

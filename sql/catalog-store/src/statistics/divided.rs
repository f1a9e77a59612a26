//! Divides the scan of an ANALYZE statement among nodes (`division`).
//!
//! A part returns its counts, and *nominates* the keys with its lowest hashes. The coordinator
//! fetches the nominated rows that belong to the sample. It scans a part again if that has left out
//! a row that may belong too, so the statistics equal those of an undivided scan.

use std::collections::BinaryHeap;

use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use sql_catalog::descriptor::TableDescriptor;
use sql_records::division::{Helper, Part, Round, Team, Work, Worker};
use sql_rows::Spans;
use sql_rows::pages::{Pages, snapshot};
use sql_values::error::SqlResult;
use txn::db::{Db, TxnHandle};
use txn::{Env, Timestamp};
use xxhash_rust::xxh3::xxh3_64;

use super::sample::Sample;
use super::storage;
use crate::codec;

/// A larger sample is read by one node, because its keys would burden the catalog's range.
const MAX_CAPACITY: usize = 300_000;
/// The same holds for a table that is small for its sample. It needs this many bytes for each
/// sampled row beyond [`SMALL_CAPACITY`].
const TABLE_BYTES_PER_KEY: u64 = 1_000;
const SMALL_CAPACITY: usize = 1_000;
/// A part nominates twice its share of the sample, and this many more keys.
const SPARE_KEYS: u64 = 100;
/// The most bytes of keys that a part nominates.
const MAX_PART_BYTES: usize = 4 << 20;
/// The same for each key of its quota. This bounds the coordinator's memory.
const MAX_AVERAGE_KEY_BYTES: usize = 64;

#[derive(Clone, PartialEq, Message)]
struct Arguments {
    /// The raw timestamp of the snapshot.
    #[prost(fixed64, tag = "470")]
    at: u64,
    /// The most rows in the sample.
    #[prost(uint64, tag = "471")]
    capacity: u64,
    /// The weight of all parts.
    #[prost(uint64, tag = "472")]
    weight: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Nomination {
    #[prost(uint64, tag = "470")]
    rows: u64,
    #[prost(uint64, tag = "471")]
    bytes: u64,
    /// The keys of all rows whose hash is below `omitted`.
    #[prost(bytes = "bytes", repeated, tag = "472")]
    keys: Vec<Bytes>,
    /// The lowest hash of the other rows, if there are any.
    #[prost(fixed64, optional, tag = "473")]
    omitted: Option<u64>,
}

struct Nominator<'a> {
    db: &'a Db,
    env: &'a Env,
    arguments: Arguments,
}

impl Nominator<'_> {
    async fn snapshot(&self) -> TxnHandle {
        let at = Timestamp::from_raw(self.arguments.at);
        self.env.clock.reach(at).await;
        snapshot(self.db, at)
    }

    async fn nominate(&self, part: &Part) -> SqlResult<Nomination> {
        let Arguments { capacity, weight, .. } = self.arguments;
        let share = u128::from(capacity) * u128::from(part.weight) / u128::from(weight.max(1));
        let quota = (2 * share as u64 + SPARE_KEYS) as usize;
        let max_bytes = MAX_PART_BYTES.min(quota * MAX_AVERAGE_KEY_BYTES);
        let mut found = Nomination::default();
        let mut txn = self.snapshot().await;
        let mut lowest = BinaryHeap::new();
        let mut key_bytes = 0;
        for span in &part.spans {
            let mut pages = Pages::new(span.range());
            while let Some(page) = pages.next(&mut txn).await? {
                for (key, value) in page.iter() {
                    found.rows += 1;
                    found.bytes += (key.len() + value.len()) as u64;
                    let hash = xxh3_64(key);
                    if found.omitted.is_none_or(|omitted| hash < omitted) {
                        key_bytes += key.len();
                        lowest.push((hash, Bytes::copy_from_slice(key)));
                    }
                    while (lowest.len() > quota || key_bytes > max_bytes)
                        && let Some((hash, key)) = lowest.pop()
                    {
                        key_bytes -= key.len();
                        found.omitted = Some(hash);
                    }
                }
                self.env.pace().await;
            }
        }
        found.keys = lowest.into_iter().map(|(_, key)| key).collect();
        Ok(found)
    }
}

impl Worker for Nominator<'_> {
    fn work<'a>(&'a mut self, part: &'a Part) -> BoxFuture<'a, SqlResult<Bytes>> {
        Box::pin(async move { Ok(codec::encode(&self.nominate(part).await?)) })
    }
}

/// Works on the parts of another node's ANALYZE. That node has checked the privileges.
#[txn::boxed]
pub async fn help_sample(db: &Db, env: &Env, helper: &Helper) -> SqlResult<()> {
    let arguments = codec::decode(&helper.round.arguments)?;
    helper.run(&mut Nominator { db, env, arguments }).await
}

/// Reads a whole table, as of `at` or later, into a new sample, unless no other node can help.
pub(super) async fn read(
    (db, env): (&Db, &Env),
    table: &TableDescriptor,
    at: Timestamp,
    sample: &mut Sample<'_>,
) -> SqlResult<()> {
    let capacity = sample.capacity();
    let Some(team) = Team::new(db, env).filter(|_| (1..=MAX_CAPACITY).contains(&capacity)) else {
        return Ok(());
    };
    let parts = team.cut_all(&Spans::of_rows(table)).await?;
    let weight: u64 = parts.iter().map(|part| part.weight).sum();
    let least_weight = capacity.saturating_sub(SMALL_CAPACITY) as u64 * TABLE_BYTES_PER_KEY;
    if weight < least_weight || !team.can_share(&parts) {
        return Ok(());
    }
    // The leaseholders' answers have advanced the clock past their commits.
    let at = at.max(env.clock.now());
    // A schema change may have rewritten the rows since the descriptor was read.
    let current = storage::descriptor(&mut snapshot(db, at), table.place()).await?;
    if current.is_none_or(|current| current.version != table.version) {
        return Ok(());
    }
    sample.take_unread();
    let arguments = Arguments { at: at.raw(), capacity: capacity as u64, weight };
    let round = Round::new(Work::Sample, codec::encode(&arguments), parts);
    let mut nominator = Nominator { db, env, arguments };
    let mut nominations: Vec<Nomination> = Vec::new();
    for result in team.run(&round, &mut nominator).await? {
        nominations.push(codec::decode(&result)?);
    }
    let keys = nominations.iter().flat_map(|nomination| &nomination.keys);
    let mut hashes: Vec<u64> = keys.map(|key| xxh3_64(key)).collect();
    hashes.sort_unstable();
    // No row with a higher hash can be in the sample.
    let highest = hashes.get(capacity - 1).copied().unwrap_or(u64::MAX);
    // Each span, with its sampled keys and their rows' width unless it must be scanned.
    let mut reads = Vec::new();
    for (part, nomination) in round.parts.iter().zip(nominations) {
        let Nomination { rows, bytes, mut keys, omitted } = nomination;
        keys.retain(|key| xxh3_64(key) <= highest);
        keys.sort_unstable();
        // A scan is also faster than lookups of most rows.
        let scans = omitted.is_some_and(|hash| hash <= highest) || keys.len() as u64 > rows / 4;
        if !scans {
            sample.count(rows, bytes);
        }
        for span in &part.spans {
            let rest = keys.split_off(keys.partition_point(|key| *key < span.end));
            let inside = std::mem::replace(&mut keys, rest);
            reads.push((span.range(), (!scans).then_some((bytes / rows.max(1), inside))));
        }
    }
    // The correlation of a column depends on the order of the rows.
    reads.sort_by(|(a, _), (b, _)| a.start.cmp(&b.start));
    let mut txn = nominator.snapshot().await;
    for (span, lookups) in reads {
        match lookups {
            Some((width, keys)) => sample.read_keys(&mut txn, width, &keys).await?,
            None => sample.read_span(&mut txn, span).await?,
        }
    }
    Ok(())
}

//! Writes the stores of the new cluster.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kv::clock::Timestamp;
use kv::engine::{Engine, EngineBatch};
use kv::ids::NodeId;
use kv::keys::{self, Space};
use kv::log::raft_engine::RaftEngineLog;
use kv::range::bootstrap::{self, DATA_PREFIX, META_RANGE, SYSTEM_PREFIX, StoreIdent};
use kv::range::state::RangeState;
use kv::version::ClusterVersion;
use kv_fjall::FjallEngine;
use sql::catalog::decode_table;
use sql::catalog::descriptor::TableDescriptor;
use sql::error::{SqlError, SqlResult};
use sql::row;
use txn::mvcc::Version;

use super::committed::CommittedState;
use super::{Report, Result};
use crate::offline::RebuildError;
use crate::offline::staging::copy_tree;
use crate::real::os_rng;
use crate::setup::{Membership, StoreFile};

const DESCRIPTORS: u8 = b'd';
/// Descriptors, names and the ID counter. The other catalog keys hold schema locks and leases.
const CATALOG_KEYS: [u8; 3] = [DESCRIPTORS, b'n', b'i'];
/// The primary index of every format 1 table.
const PRIMARY_INDEX: u32 = 1;
const BATCH_BYTES: usize = 4 << 20;

/// Writes the first node's engine and returns the new cluster ID.
///
/// The ID is new because two migrations from different majorities can settle unacknowledged writes
/// differently. Their stores must not form a cluster.
pub(super) async fn write_engine(
    path: &Path,
    state: &CommittedState,
    membership: &Membership,
    report: &mut Report,
) -> Result<u64> {
    let cluster_id = os_rng()?.next_u64().max(1);
    let nodes: Vec<NodeId> = membership.members.keys().copied().collect();
    let engine = FjallEngine::open(path)?;
    bootstrap::bootstrap(&engine, &StoreIdent::first(cluster_id, nodes[0]), &nodes).await?;
    let mut writer = Writer {
        engine: &engine,
        batch: EngineBatch::default(),
        bytes: 0,
        newest: Timestamp::ZERO,
    };
    for table in writer.copy_catalog(state)? {
        report.rows += writer.copy_table(state, &table)?;
        report.tables += 1;
    }
    writer.finish()?;
    engine.sync().await?;
    Ok(cluster_id)
}

/// Creates a store for each member, with a copy of the engine and an empty log.
pub(super) async fn write_stores(
    engine: &Path,
    cluster_id: u64,
    mut membership: Membership,
    directory: impl Fn(NodeId) -> PathBuf,
) -> Result<()> {
    let rng = os_rng()?;
    let mut files = BTreeMap::new();
    membership.cluster_id = cluster_id;
    membership.version = ClusterVersion::NEWEST;
    for (node, member) in &mut membership.members {
        let file = StoreFile::open(&directory(*node), &*rng)?;
        member.store_id = file.store_id();
        files.insert(*node, file);
    }
    for (node, mut file) in files {
        let data = directory(node).join("data");
        copy_tree(engine, &data)?;
        bootstrap::join(&FjallEngine::open(data)?, &StoreIdent::first(cluster_id, node)).await?;
        RaftEngineLog::open(directory(node).join("log"))?;
        file.join(node, membership.clone())?;
        file.founded()?;
    }
    Ok(())
}

/// Adds versions to a bootstrapped engine in bounded batches.
struct Writer<'a> {
    engine: &'a FjallEngine,
    batch: EngineBatch,
    bytes: usize,
    /// The time of the last change in the old cluster.
    newest: Timestamp,
}

impl Writer<'_> {
    fn copy_catalog(&mut self, state: &CommittedState) -> Result<Vec<Arc<TableDescriptor>>> {
        let mut tables = Vec::new();
        for kind in CATALOG_KEYS {
            state.scan(&[SYSTEM_PREFIX, kind], |key, version| {
                self.newest = self.newest.max(version.ts);
                let Some(value) = version.value else { return Ok(()) };
                if kind == DESCRIPTORS {
                    let failed = |error| cannot_convert("a table definition".into(), &error);
                    tables.extend(decode_table(&value).map_err(failed)?.into_relation());
                }
                self.put(&key, version.ts, value)
            })?;
        }
        Ok(tables)
    }

    /// Returns the number of rows.
    fn copy_table(&mut self, state: &CommittedState, table: &TableDescriptor) -> Result<u64> {
        let old_prefix =
            [&[DATA_PREFIX][..], &table.id.0.to_be_bytes(), &PRIMARY_INDEX.to_be_bytes()].concat();
        let mut rows = 0;
        state.scan(&old_prefix, |_, version| {
            self.newest = self.newest.max(version.ts);
            let Some(value) = version.value else { return Ok(()) };
            let failed = |error| cannot_convert(format!("table {:?}", table.name), &error);
            for (key, value) in index_entries(table, &value).map_err(failed)? {
                self.put(&key, version.ts, value)?;
            }
            rows += 1;
            Ok(())
        })?;
        Ok(rows)
    }

    fn put(&mut self, key: &[u8], ts: Timestamp, value: Bytes) -> Result<()> {
        self.bytes += key.len() + value.len();
        let version = Version::new(ts, ts, Some(value));
        self.batch.put(keys::engine_key(Space::Data, key, &[]), version.encode());
        if self.bytes >= BATCH_BYTES {
            self.engine.apply(std::mem::take(&mut self.batch))?;
            self.bytes = 0;
        }
        Ok(())
    }

    fn finish(mut self) -> Result<()> {
        for mut range in RangeState::load_all(&*self.engine.snapshot())? {
            if range.descriptor.id() != META_RANGE {
                // Older versions were not copied, so earlier reads must fail.
                range.applied.gc_threshold = self.newest.raw();
                // The leaseholder measures the range, and splits it if it is large.
                range.applied.is_counted = false;
                range.save_applied(&mut self.batch);
            }
        }
        Ok(self.engine.apply(self.batch)?)
    }
}

/// Returns a row's entry in each index. A stored row has all its columns, so no old key is decoded.
fn index_entries(table: &TableDescriptor, value: &Bytes) -> SqlResult<Vec<(Bytes, Bytes)>> {
    let columns = row::decode_row(table, value)?;
    let entries = table.indexes.iter().map(|index| match index.id.0 {
        PRIMARY_INDEX => Ok((row::primary_key(table, index, &columns)?, value.clone())),
        _ => row::index_entry(table, index, &columns),
    });
    entries.collect()
}

fn cannot_convert(what: String, error: &SqlError) -> RebuildError {
    RebuildError::Convert(what, error.message.clone())
}

//! Fills the copy of a database that has only one tenant.
//!
//! The job reads rows, and derives all their index entries again. It runs on one node, and starts over
//! after a failure, which writes equal entries.
//!
//! - TENANT-EXPORT-1. The copy has the tenant's rows, the reference tables, and the rows of shared
//!   tables that these refer to, directly or through each other.
//! - TENANT-EXPORT-2. No row of another tenant is ever written to it. If a copied row refers to one,
//!   the job fails with 23503.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use sql_catalog::descriptor::distribution::{Distribution, Kind};
use sql_catalog::descriptor::foreign_key::ForeignKeyDescriptor;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor, TableId};
use sql_exec::bulk;
use sql_rows::large::{self, Loader};
use sql_rows::pages::snapshot;
use sql_rows::{OrSql, Row, row};
use sql_statement::context::tenant_rows::{TenantTable, distribution_in};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::Reservation;
use sql_values::types::{Datum, TextFormat};
use txn::Timestamp;
use txn::db::{Access, Condition};
use txn::ingest::{Existing, IngestOptions, Ingester};

use crate::errors::ingest_error;
use crate::placement::Placement;
use crate::row_scan::{RowScan, is_of_tenant, keys_of};
use crate::source::Source;
use crate::state::JobState;

/// The entries that are sorted and written together.
const BUFFER_BYTES: usize = 16 << 20;
/// The rows of a shared table that are read together.
const SHARED_ROWS: usize = 256;

struct Export<'a, 'e> {
    state: &'a mut JobState<'e>,
    source: &'a Source<'a>,
    distribution: &'a Distribution,
    /// Each table as it is in the template and in the copy.
    tables: BTreeMap<TableId, (&'a TableDescriptor, &'a TableDescriptor)>,
    parts: &'a [TenantTable],
    /// The keys of the shared rows that are referred to, and those of them that are not copied yet.
    referred: BTreeSet<Bytes>,
    uncopied: BTreeMap<TableId, Vec<Bytes>>,
    memory: Reservation,
    entries: Vec<(Bytes, Bytes)>,
    bytes: usize,
    ingester: Ingester,
}

/// Ingests the rows of TENANT-EXPORT-1. The job is unpublished at `source_ts`.
pub(crate) async fn load(
    state: &mut JobState<'_>,
    (source, source_ts): (&Source<'_>, Timestamp),
    placement: &Placement,
    tenant: &str,
) -> SqlResult<()> {
    let engine = state.engine;
    let mut ingester = engine.db.ingester(IngestOptions { existing: Existing::AcceptEqual });
    ingester.set_source_ts(source_ts);
    let tables = placement.tables();
    let mut parts = TenantTable::all_in(placement.originals(), tenant)?;
    for at in 0..parts.len() {
        let Some(key) = parts[at].key_for(&parts) else { continue };
        let keys = Box::pin(keys_of(source, &parts[at], key)).await?;
        let parent = parts[at].table.id;
        TenantTable::give_keys(&mut parts, parent, &keys);
    }
    let distribution = &distribution_in(placement.originals())?;
    let mut export = Export {
        state,
        source,
        distribution,
        tables: tables.iter().map(|pair| (pair.0.id, *pair)).collect(),
        parts: &parts,
        referred: BTreeSet::new(),
        uncopied: BTreeMap::new(),
        memory: engine.memory.statement(usize::MAX).reserve(),
        entries: Vec::new(),
        bytes: 0,
        ingester,
    };
    let mut scanned = Vec::from_iter(parts.iter().map(|part| (&*part.table, Some(part))));
    let references = tables.iter().filter(|(it, _)| distribution.classify(it).0 == Kind::Reference);
    scanned.extend(references.map(|(table, _)| (*table, None)));
    for (table, only) in scanned {
        let mut scan = RowScan::new(source, table, only).await?;
        while let Some(rows) = scan.next().await? {
            Box::pin(export.copy(table.id, &rows)).await?;
        }
    }
    while let Some((id, keys)) = export.uncopied.pop_first() {
        let (table, _) = export.tables[&id];
        for keys in keys.chunks(SHARED_ROWS) {
            let mut stored = Vec::from_iter(export.read(keys).await?.into_iter().flatten());
            while !stored.is_empty() {
                let count = Loader::new(table, None).group(stored.iter().map(|it| &it[..]))?;
                let mut txn = snapshot(&engine.db, source.at);
                let rows =
                    large::decode_rows(&mut txn, table, stored.drain(..count).collect()).await?;
                Box::pin(export.copy(id, &rows)).await?;
            }
        }
    }
    Box::pin(export.flush(None)).await
}

impl<'a> Export<'a, '_> {
    async fn read(&self, keys: &[Bytes]) -> SqlResult<Vec<Option<Bytes>>> {
        let mut txn = snapshot(&self.source.engine.db, self.source.at);
        txn.read_many(keys, Access::Plain).await.or_sql()
    }

    async fn copy(&mut self, id: TableId, rows: &[Row]) -> SqlResult<()> {
        let (old, new) = self.tables[&id];
        for key in &old.foreign_keys {
            for target in self.leaves(key.target) {
                Box::pin(self.follow((old, key), target, rows)).await?;
            }
        }
        for (row, index) in rows.iter().flat_map(|row| new.indexes.iter().map(move |it| (row, it)))
        {
            for entry in bulk::all_entries(new, index, row)? {
                self.bytes += entry.key.len() + entry.value.len() + size_of::<(Bytes, Bytes)>();
                self.entries.push((entry.key, entry.value));
            }
        }
        match self.bytes >= BUFFER_BYTES {
            true => self.flush(Some(Bytes::new())).await,
            false => Ok(()),
        }
    }

    /// Writes the buffered entries, and saves a checkpoint. `next` is `None` for the last one.
    async fn flush(&mut self, next: Option<Bytes>) -> SqlResult<()> {
        let mut entries = std::mem::take(&mut self.entries);
        entries.sort_unstable();
        for (key, value) in &entries {
            self.ingester.push(key, value).map_err(ingest_error)?;
        }
        let written = self.ingester.flush().await.map_err(ingest_error)?.max_ts;
        let mut txn = self.state.begin_checkpoint().await?;
        // The publication overwrites the job's record, so it commits above every ingested row.
        txn.require(Condition::After(written));
        self.state.job.progress.bytes += std::mem::take(&mut self.bytes) as u64;
        self.state.commit_checkpoint(txn, entries.len() as u64, next).await
    }

    /// Returns the tables that hold a table's rows.
    fn leaves(&self, id: TableId) -> Vec<&'a TableDescriptor> {
        let mut unvisited = vec![id];
        let mut leaves = Vec::new();
        while let Some(id) = unvisited.pop() {
            let (table, _) = self.tables[&id];
            match table.is_partitioned() {
                true => unvisited.extend(table.family.children.iter().map(|child| child.table)),
                false => leaves.push(table),
            }
        }
        leaves
    }

    /// Finds the rows of `target` that `rows` refer to by a foreign key. Notes them if they are shared,
    /// and checks them if they belong to a tenant.
    async fn follow(
        &mut self,
        (table, key): (&TableDescriptor, &ForeignKeyDescriptor),
        target: &TableDescriptor,
        rows: &[Row],
    ) -> SqlResult<()> {
        let (kind, _) = self.distribution.classify(target);
        if kind == Kind::Reference {
            return Ok(());
        }
        let (index, sources) = referred_index((table, key), (self.tables[&key.target].0, target))?;
        let mut keys = BTreeSet::new();
        for row in rows {
            let value = |(at, from): (usize, &usize)| {
                let value = Some(&row[*from]).filter(|it| !it.is_null())?;
                let own = table.columns[*from].ty.base();
                let ty = target.columns[target.position(index.key[at].0)?].ty.base();
                if own == ty {
                    return Some(value.clone());
                }
                Datum::parse_text(ty, &value.to_text(own, &TextFormat::UTC), &TextFormat::UTC).ok()
            };
            let values: Option<Row> = sources.iter().enumerate().map(value).collect();
            keys.extend(values.map(|it| row::point_key(target, index, &it)).transpose()?);
        }
        let mut keys = Vec::from_iter(keys);
        if !target.holds_rows(index) {
            let entries = self.read(&keys).await?;
            let found = keys.iter().zip(entries).filter_map(|(key, value)| Some((key, value?)));
            let rows =
                found.map(|(key, value)| row::primary_key_of_entry(target, index, key, &value));
            keys = rows.collect::<SqlResult<_>>()?;
        }
        if kind == Kind::Shared {
            for key in keys.into_iter().filter(|key| self.referred.insert(key.clone())) {
                self.memory.grow(key.len() + 3 * size_of::<Bytes>())?;
                self.uncopied.entry(target.id).or_default().push(key);
            }
            return Ok(());
        }
        let part = self.parts.iter().find(|part| part.table.id == target.id);
        for stored in self.read(&keys).await?.into_iter().flatten() {
            if !part.map_or(Ok(false), |part| is_of_tenant(part, &stored))? {
                let text = format!(
                    "cannot copy the tenant: foreign key \"{}\" of table \"{}\" refers to a row of another tenant",
                    key.name, table.name
                );
                return Err(SqlError::new(SqlState::FOREIGN_KEY_VIOLATION, text)
                    .hint("Change the referring rows, or drop the foreign key."));
            }
        }
        Ok(())
    }
}

/// Returns the unique index of `leaf` that a foreign key uses, and for each of its columns the position
/// of the referring one. `leaf` is the referenced table `named`, or one of its partitions.
fn referred_index<'t>(
    (table, key): (&TableDescriptor, &ForeignKeyDescriptor),
    (named, leaf): (&TableDescriptor, &'t TableDescriptor),
) -> SqlResult<(&'t IndexDescriptor, Vec<usize>)> {
    let mut sources = BTreeMap::new();
    for (own, target) in key.columns.iter().zip(&key.target_columns) {
        let there = named.position(*target).and_then(|at| leaf.counterpart(&named.columns[at]));
        sources.extend(there.map(|at| leaf.columns[at].id).zip(table.position(*own)));
    }
    let fitting = leaf.indexes.iter().filter(|it| it.unique && it.key.len() == key.columns.len());
    let mut found = fitting.filter_map(|index| {
        let positions = index.key.iter().map(|(id, _)| sources.get(id).copied());
        Some((index, positions.collect::<Option<_>>()?))
    });
    found.next().ok_or_else(|| SqlError::internal("a foreign key has no unique index"))
}

//! Finds the slots of a scan by a foreign key: those of the referenced rows (`sql_rows::strays`).
//!
//! The scan reads the parents and their marks like its own rows, so its snapshot and its read set cover
//! them. If anything is in doubt, it reads all slots.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::distribution::Slot;
use sql_catalog::descriptor::foreign_key::ForeignKeyDescriptor;
use sql_catalog::descriptor::{IndexDescriptor, TableDescriptor};
use sql_plan::{KeyRange, node};
use sql_rows::row;
use sql_rows::strays::{self, Parent};
use sql_values::error::SqlError;
use txn::db::TxnHandle;

use crate::route::LastTenant;

/// A scan for more parents is seldom about few tenants.
const MAX_PARENTS: usize = 4_096;

/// Says which foreign keys a statement may follow.
pub trait Routes: Sync {
    /// Returns the referenced table, if the transaction sees a mark for each stray of this key.
    fn parent(
        &self,
        child: &Arc<TableDescriptor>,
        key: &ForeignKeyDescriptor,
        txn: &TxnHandle,
    ) -> Option<Arc<TableDescriptor>>;
}

/// Makes a scan's reads. They return `None` if waiting for them would not pay.
pub(crate) trait Reader {
    type Error: From<SqlError>;

    fn txn(&mut self) -> &mut TxnHandle;

    async fn values(&mut self, keys: &[Bytes]) -> Result<Option<Vec<Option<Bytes>>>, Self::Error>;

    async fn are_empty(&mut self, spans: &[Range<Bytes>]) -> Result<Option<bool>, Self::Error>;
}

/// Returns the foreign keys whose column leads an index that lies with its rows.
pub fn keys_of<'t>(
    table: &'t TableDescriptor,
    index: &'t IndexDescriptor,
) -> impl Iterator<Item = &'t ForeignKeyDescriptor> {
    let is_local = table.shards_for(index).is_some() && !row::is_global(table, index);
    let first = index.key.first().map(|(id, _)| *id).filter(|_| is_local);
    let leads = move |key: &&ForeignKeyDescriptor| {
        first.is_some() && key.validated && table.column_of_route(key) == first
    };
    table.foreign_keys.iter().filter(leads)
}

/// Says how a scan of a distributed table expects to find its shards.
pub fn describe(scan: &node::Scan) -> Option<&'static str> {
    let table = &*scan.table;
    let index = table.index(scan.index).filter(|_| table.shards().is_some())?;
    let given = scan.spans.iter().map(|span| span.prefix.len()).min().unwrap_or(0);
    let has_tenant = row::tenant_position(table, index).is_some_and(|at| at < given);
    Some(if has_tenant || !scan.tenants.is_empty() {
        "by tenant"
    } else if row::is_global(table, index) && given == index.declared().len() {
        "by global key"
    } else if given > 0 && keys_of(table, index).next().is_some() {
        "by foreign key"
    } else {
        "all"
    })
}

/// Returns the ascending slots that have all rows in some ranges of an index, if their parents show them.
pub(crate) async fn slots<R: Reader>(
    (table, index): (&Arc<TableDescriptor>, &IndexDescriptor),
    ranges: &[KeyRange],
    (routes, tenant): (&dyn Routes, &LastTenant),
    reader: &mut R,
) -> Result<Option<Vec<Slot>>, R::Error> {
    // A range that has the tenant needs no parent.
    let most = row::tenant_position(table, index).unwrap_or(usize::MAX);
    let needs_parent = |range: &KeyRange| (1..=most).contains(&range.equal.len());
    if ranges.len() > MAX_PARENTS || !ranges.iter().all(needs_parent) {
        return Ok(None);
    }
    let parent = keys_of(table, index).find_map(|key| routes.parent(table, key, reader.txn()));
    let Some((parent, shards)) = parent.zip(table.shards()) else { return Ok(None) };
    let mut parents = Vec::with_capacity(ranges.len());
    let mut unknown = Vec::new();
    for range in ranges {
        let Some(entry) = strays::entry_of(&parent, &range.equal[0]) else { return Ok(None) };
        match tenant.guess(&parent, &entry, reader.txn())? {
            Some((value, _)) => parents.push(Parent::of(&parent, (&entry, &value))?),
            None => unknown.push(entry),
        }
    }
    if !unknown.is_empty() {
        unknown.sort_unstable();
        unknown.dedup();
        let Some(values) = reader.values(&unknown).await? else { return Ok(None) };
        for (entry, value) in unknown.iter().zip(values) {
            // Only the marks in a parent's slot would say whether it has left orphans.
            let Some(value) = value else { return Ok(None) };
            parents.push(Parent::of(&parent, (entry, &value))?);
        }
    }
    // Most slots have no mark at all.
    let mut is_unmarked =
        reader.are_empty(&sorted(parents.iter().map(Parent::marks_of_slot))).await?;
    if is_unmarked == Some(false) {
        is_unmarked = reader.are_empty(&sorted(parents.iter().flat_map(Parent::marks))).await?;
    }
    let mut slots: Vec<Slot> = parents.iter().map(|it| shards.of_tenant(&it.tenant)).collect();
    slots.sort_unstable();
    slots.dedup();
    Ok((is_unmarked == Some(true)).then_some(slots))
}

fn sorted(spans: impl Iterator<Item = Range<Bytes>>) -> Vec<Range<Bytes>> {
    let mut spans: Vec<_> = spans.collect();
    spans.sort_unstable_by(|a, b| a.start.cmp(&b.start));
    spans.dedup();
    spans
}
